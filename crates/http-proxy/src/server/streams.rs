//! Limits on concurrent HTTP/2 requests. Without them, each connection of a client could occupy many connections to tasks.

use std::collections::HashMap;
use std::net::IpAddr;

use http::StatusCode;
use parking_lot::Mutex;

use crate::limits::Limits;
use crate::worker::{self, PerWorker};

/// Counts streams. Each worker has an equal share of the limits.
#[derive(Debug, Default)]
pub struct Streams(PerWorker<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    total: usize,
    by_client: HashMap<IpAddr, usize>,
}

impl Streams {
    /// Counts a stream of `client`, or returns the status with which to reject it.
    pub fn acquire(
        &self,
        client: IpAddr,
        is_trusted: bool,
        limits: &Limits,
    ) -> Result<(), StatusCode> {
        let mut counts = self.0.local().lock();
        if counts.total * worker::count() >= limits.streams {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }
        let count = counts.by_client.entry(client).or_default();
        if !is_trusted && *count * worker::count() >= limits.streams_per_client {
            return Err(StatusCode::TOO_MANY_REQUESTS);
        }
        *count += 1;
        counts.total += 1;
        Ok(())
    }

    /// Releases a stream that was acquired on the same worker.
    pub fn release(&self, client: IpAddr) {
        let mut counts = self.0.local().lock();
        let Some(count) = counts.by_client.get_mut(&client) else { return };
        *count -= 1;
        if *count == 0 {
            counts.by_client.remove(&client);
        }
        counts.total -= 1;
    }
}
