//! Passive health of a backend: failures eject it from load balancing for a growing time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Consecutive failed requests that eject a backend. One failed connection is sufficient.
const MAX_FAILURES: u32 = 5;
const MIN_EJECTION: Duration = Duration::from_secs(1);
const MAX_EJECTION: Duration = Duration::from_secs(30);
/// Time between the requests that test a backend whose ejection has ended.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Recent failures of one backend, shared by all workers. A backend without failures is only read.
#[derive(Default)]
pub struct Health {
    has_failures: AtomicBool,
    record: Mutex<Record>,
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

    fn eject(&mut self, now: Instant) {
        // Concurrent requests fail together, and count as one ejection.
        if self.ejected_until.is_none_or(|until| until <= now) {
            let factor = 2_u32.saturating_pow(self.ejections);
            self.ejected_until = Some(now + MIN_EJECTION.saturating_mul(factor).min(MAX_EJECTION));
            self.ejections = self.ejections.saturating_add(1);
        }
    }
}

impl Health {
    /// Returns whether load balancing avoids the backend.
    pub fn is_ejected(&self) -> bool {
        self.has_failures() && self.record.lock().is_ejected(Instant::now())
    }

    /// Returns whether the backend is ejected because it accepts no connections.
    pub fn is_unreachable(&self) -> bool {
        self.has_failures() && {
            let record = self.record.lock();
            record.unreachable && record.is_ejected(Instant::now())
        }
    }

    /// Notes that the backend receives a request. After an ejection, this request is the probe.
    pub fn note_attempt(&self) {
        if self.has_failures() {
            let mut record = self.record.lock();
            if record.ejections > 0 {
                record.probed_until = Some(Instant::now() + PROBE_INTERVAL);
            }
        }
    }

    /// Ends an ejection.
    pub fn note_success(&self) {
        if self.has_failures() {
            let mut record = self.record.lock();
            *record = Record::default();
            self.has_failures.store(false, Ordering::Relaxed);
        }
    }

    /// Notes a failed request.
    pub fn note_failure(&self) {
        let mut record = self.record.lock();
        self.has_failures.store(true, Ordering::Relaxed);
        record.failures = record.failures.saturating_add(1);
        record.unreachable = false;
        if record.failures >= MAX_FAILURES {
            record.eject(Instant::now());
        }
    }

    /// Notes a failed connection attempt.
    pub fn note_unreachable(&self) {
        let mut record = self.record.lock();
        self.has_failures.store(true, Ordering::Relaxed);
        record.unreachable = true;
        record.eject(Instant::now());
    }

    /// Avoids a backend that is not listening yet for `pause`, without backoff.
    pub fn postpone(&self, pause: Duration) {
        let mut record = self.record.lock();
        self.has_failures.store(true, Ordering::Relaxed);
        record.ejected_until = Some(Instant::now() + pause);
    }

    fn has_failures(&self) -> bool {
        self.has_failures.load(Ordering::Relaxed)
    }
}
