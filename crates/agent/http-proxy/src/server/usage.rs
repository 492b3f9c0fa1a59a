//! Limits on the resources that the requests of all connections hold: HTTP/2 streams, each of which
//! occupies a connection to a task, and response data that waits for its client.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::StatusCode;
use parking_lot::Mutex;

use crate::limits::Limits;

/// The resources of all clients.
#[derive(Debug, Default)]
pub struct Usage {
    streams: Counter,
    /// The number of connections and the resources of each connected client.
    clients: Mutex<HashMap<IpAddr, (usize, Arc<ClientUsage>)>>,
}

#[derive(Debug, Default)]
struct ClientUsage {
    streams: Counter,
    unsent_bytes: Counter,
}

#[derive(Debug, Default)]
struct Counter(AtomicUsize);

impl Counter {
    /// Adds `amount` and returns true, unless the result would exceed `limit`.
    fn try_add(&self, amount: usize, limit: usize) -> bool {
        let is_within_limit = self.0.fetch_add(amount, Ordering::Relaxed) + amount <= limit;
        if !is_within_limit {
            self.subtract(amount);
        }
        is_within_limit
    }

    fn subtract(&self, amount: usize) {
        self.0.fetch_sub(amount, Ordering::Relaxed);
    }
}

/// A connection's access to the limits of its client.
#[derive(Debug)]
pub struct Quota {
    total: Arc<Usage>,
    /// `None` for a trusted proxy, to which only the total limits apply.
    client: Option<(IpAddr, Arc<ClientUsage>)>,
}

impl Quota {
    /// Registers a connection of `client`, or of a trusted proxy.
    pub fn new(total: Arc<Usage>, client: Option<IpAddr>) -> Self {
        let client = client.map(|address| {
            let mut clients = total.clients.lock();
            let (connections, usage) = clients.entry(address).or_default();
            *connections += 1;
            (address, usage.clone())
        });
        Self { total, client }
    }

    /// Counts a stream, or returns the status with which to reject it.
    pub fn acquire_stream(&self, limits: &Limits) -> Result<(), StatusCode> {
        if !self.total.streams.try_add(1, limits.streams) {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }
        if let Some(usage) = self.client()
            && !usage.streams.try_add(1, limits.streams_per_client)
        {
            self.total.streams.subtract(1);
            return Err(StatusCode::TOO_MANY_REQUESTS);
        }
        Ok(())
    }

    pub fn release_stream(&self) {
        self.total.streams.subtract(1);
        if let Some(usage) = self.client() {
            usage.streams.subtract(1);
        }
    }

    /// Counts response data, unless it exceeds the limit.
    pub fn acquire_bytes(&self, bytes: usize, limits: &Limits) -> bool {
        let limit = limits.unsent_bytes_per_client;
        self.client().is_none_or(|usage| usage.unsent_bytes.try_add(bytes, limit))
    }

    pub fn release_bytes(&self, bytes: usize) {
        if let Some(usage) = self.client() {
            usage.unsent_bytes.subtract(bytes);
        }
    }

    fn client(&self) -> Option<&ClientUsage> {
        self.client.as_ref().map(|(_, usage)| &**usage)
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        let Some((address, _)) = self.client else { return };
        let mut clients = self.total.clients.lock();
        if let Entry::Occupied(mut entry) = clients.entry(address) {
            let (connections, _) = entry.get_mut();
            *connections -= 1;
            if *connections == 0 {
                entry.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_of_a_client_share_its_limits() {
        let limits = Limits { streams: 3, streams_per_client: 1, ..Limits::default() };
        let usage = Arc::new(Usage::default());
        let address = Some(IpAddr::from([10, 0, 0, 1]));
        let [first, second, trusted] =
            [address, address, None].map(|client| Quota::new(usage.clone(), client));
        let statuses = [&first, &second, &trusted, &trusted, &trusted]
            .map(|quota| quota.acquire_stream(&limits).err().map(|status| status.as_u16()));
        assert_eq!(statuses, [None, Some(429), None, None, Some(503)]);
        first.release_stream();
        assert_eq!(second.acquire_stream(&limits), Ok(()));
        assert!(first.acquire_bytes(limits.unsent_bytes_per_client, &limits));
        assert!(!second.acquire_bytes(1, &limits));
        first.release_bytes(1);
        assert!(second.acquire_bytes(1, &limits));
        drop([first, second]);
        assert!(usage.clients.lock().is_empty());
    }
}
