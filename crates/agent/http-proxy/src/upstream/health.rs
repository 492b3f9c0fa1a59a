//! Passive health of a backend: failures eject it from load balancing for a growing time.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_throttle::Backoff;
use tokio::time::Instant;

/// Consecutive failed requests that eject a backend. One failed connection is sufficient.
const MAX_FAILURES: u32 = 5;
const MIN_EJECTION: Duration = Duration::from_secs(1);
const MAX_EJECTION: Duration = Duration::from_secs(30);
/// Time between the requests that test a backend whose ejection has ended.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Recent failures of one backend, shared by all workers. A backend without failures is only read.
///
/// Each port has a separate record, so that a route to a broken port does not affect the other
/// routes of the service.
#[derive(Default)]
pub struct Health {
    has_failures: AtomicBool,
    records: Mutex<BTreeMap<u16, Record>>,
}

#[derive(Default)]
struct Record {
    failures: u32,
    ejections: u32,
    unreachable: bool,
    ejected_until: Option<Instant>,
    probed_until: Option<Instant>,
}

impl Record {
    fn is_ejected(&self, now: Instant) -> bool {
        self.ejected_until.max(self.probed_until).is_some_and(|until| now < until)
    }

    /// Returns whether a new ejection has started. Concurrent requests fail together, and count as
    /// one ejection.
    fn eject(&mut self, now: Instant) -> bool {
        let is_new = self.ejected_until.is_none_or(|until| until <= now);
        if is_new {
            self.ejections = self.ejections.saturating_add(1);
            let backoff = Backoff::new(MIN_EJECTION, MAX_EJECTION);
            self.ejected_until = Some(now + backoff.delay(self.ejections));
        }
        is_new
    }
}

impl Health {
    /// Returns whether load balancing avoids the port.
    pub fn is_ejected(&self, port: u16) -> bool {
        self.existing(port, |record| record.is_ejected(Instant::now())).unwrap_or(false)
    }

    /// Returns whether the port is ejected because it accepts no connections.
    pub fn is_unreachable(&self, port: u16) -> bool {
        self.existing(port, |record| record.unreachable && record.is_ejected(Instant::now()))
            .unwrap_or(false)
    }

    /// Notes that the port receives a request. After an ejection, this request is the probe.
    pub fn note_attempt(&self, port: u16) {
        self.existing(port, |record| {
            if record.ejections > 0 {
                record.probed_until = Some(Instant::now() + PROBE_INTERVAL);
            }
        });
    }

    /// Ends an ejection.
    pub fn note_success(&self, port: u16) {
        if self.has_failures.load(Ordering::Relaxed) {
            let mut records = self.records.lock();
            records.remove(&port);
            self.has_failures.store(!records.is_empty(), Ordering::Relaxed);
        }
    }

    /// Notes a failed request.
    pub fn note_failure(&self, port: u16) {
        self.update(port, |record| {
            record.failures = record.failures.saturating_add(1);
            record.unreachable = false;
            if record.failures >= MAX_FAILURES {
                record.eject(Instant::now());
            }
        });
    }

    /// Notes a failed connection attempt. Returns whether it has started an ejection.
    pub fn note_unreachable(&self, port: u16) -> bool {
        self.update(port, |record| {
            record.unreachable = true;
            record.eject(Instant::now())
        })
    }

    /// Avoids a port that is not listening yet for `pause`, without backoff.
    pub fn postpone(&self, port: u16, pause: Duration) {
        self.update(port, |record| record.ejected_until = Some(Instant::now() + pause));
    }

    fn existing<T>(&self, port: u16, access: impl FnOnce(&mut Record) -> T) -> Option<T> {
        if !self.has_failures.load(Ordering::Relaxed) {
            return None;
        }
        self.records.lock().get_mut(&port).map(access)
    }

    fn update<T>(&self, port: u16, change: impl FnOnce(&mut Record) -> T) -> T {
        let mut records = self.records.lock();
        self.has_failures.store(true, Ordering::Relaxed);
        change(records.entry(port).or_default())
    }
}
