//! Limits failed attempts to sign in. The counts are in the leader's memory.
//!
//! An attempt is charged before it is verified and refunded if it succeeds, so concurrent guesses
//! count too.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_access::error::ApiError;
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(10 * 60);
/// Failures from one address, or from one known browser, in a window.
pub(super) const MAX_PER_ADDRESS: u32 = 20;
/// Failures for one user name in a window. One address alone cannot lock a user out.
const MAX_PER_USER: u32 = 3 * MAX_PER_ADDRESS;
const MAX_COUNTERS: usize = 65_536;

/// The key under which attempts are counted.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Counter {
    Address(Option<IpAddr>),
    /// The digest of a name. Names without a user count too, so the limit does not reveal users.
    User(String),
    /// The ID of a known browser, whose attempts have no other counter.
    Browser(String),
}

impl Counter {
    /// Returns the counter of an IPv4 address, or of the /64 network of an IPv6 address.
    pub fn address(source: Option<SocketAddr>) -> Self {
        Self::Address(source.map(|source| match source.ip().to_canonical() {
            IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64))),
            ip => ip,
        }))
    }

    fn limit(&self) -> u32 {
        match self {
            Self::Address(_) | Self::Browser(_) => MAX_PER_ADDRESS,
            Self::User(_) => MAX_PER_USER,
        }
    }
}

/// The attempts of the current window.
#[derive(Default)]
pub(super) struct Attempts(Mutex<Window>);

#[derive(Default)]
struct Window {
    ends_at: Option<Instant>,
    counts: HashMap<Counter, u32>,
}

impl Attempts {
    /// Counts an attempt. Fails without counting it if one of the counters is at its limit.
    pub fn charge(&self, counters: &[Counter]) -> Result<(), ApiError> {
        let now = Instant::now();
        let mut window = self.0.lock();
        if window.ends_at.is_none_or(|end| end <= now) {
            *window = Window { ends_at: Some(now + WINDOW), counts: HashMap::new() };
        }

        let is_exhausted = |counter: &Counter| match window.counts.get(counter) {
            Some(count) => *count >= counter.limit(),
            // Strangers can fill the table. Each browser ID has cost a correct password and its hash.
            None => window.counts.len() >= MAX_COUNTERS && !matches!(counter, Counter::Browser(_)),
        };
        if counters.iter().any(is_exhausted) {
            let message = "too many failed attempts: try again in ten minutes";
            return Err(ApiError::RateLimited(message.into()));
        }

        for counter in counters {
            *window.counts.entry(counter.clone()).or_default() += 1;
        }
        Ok(())
    }

    /// Takes back an attempt that has succeeded. Earlier failures still count.
    pub fn refund(&self, counters: &[Counter]) {
        let mut window = self.0.lock();
        for counter in counters {
            if let Some(count) = window.counts.get_mut(counter) {
                *count = count.saturating_sub(1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(attempts: &Attempts, source: &str, user: &str) -> bool {
        let counters = [Counter::address(source.parse().ok()), Counter::User(user.into())];
        attempts.charge(&counters).is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn limits_each_network_and_each_user_for_a_window() {
        let attempts = Attempts::default();
        let from_network = |host: u32| attempt(&attempts, &format!("[2001:db8::{host}]:1"), "ann");
        assert!((0..MAX_PER_ADDRESS).all(from_network));
        assert!(!from_network(99));

        let from_host = |host: u32| attempt(&attempts, &format!("192.0.2.{host}:1"), "ann");
        assert!((MAX_PER_ADDRESS..MAX_PER_USER).all(from_host));
        assert!(!from_host(200));
        assert!(attempt(&attempts, "192.0.2.200:1", "bob"));

        tokio::time::advance(WINDOW).await;
        assert!(from_network(99));
    }
}
