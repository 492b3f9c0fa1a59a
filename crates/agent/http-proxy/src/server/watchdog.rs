//! Timeouts of a connection (no I/O).
//!
//! Requests set no timers. They only update an [`Activity`], which the watchdog samples at a fixed
//! interval.

use std::time::{Duration, Instant};

use crate::limits::Limits;

/// State of the requests and the socket of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Activity {
    /// Incremented when a request starts or ends, and when the client accepts data.
    pub progress: u64,
    /// Requests and tunnels in progress.
    pub requests: u32,
    /// Responses whose last frame the client has not accepted yet.
    pub blocked_responses: u32,
    /// Requests that were cancelled before their response since the last check.
    pub cancellations: u32,
    /// Whether the socket's send buffer is full.
    pub is_write_blocked: bool,
    /// Whether data has arrived since the end of the last request.
    pub has_received: bool,
    pub is_http2: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Headers,
    Serving,
    Blocked,
    Idle,
}

impl Activity {
    /// Returns whether closing the connection would interrupt a request.
    pub fn is_busy(&self) -> bool {
        self.requests > 0 || self.is_write_blocked
    }

    fn phase(&self) -> Phase {
        if self.is_write_blocked || (self.requests > 0 && self.blocked_responses == self.requests) {
            Phase::Blocked
        } else if self.requests > 0 {
            Phase::Serving
        } else if !self.is_http2 && (self.has_received || self.progress == 0) {
            Phase::Headers
        } else {
            Phase::Idle
        }
    }
}

/// Action to take on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Keep,
    /// End the connection as its protocol specifies.
    Close,
    /// Close the socket immediately.
    Abort,
}

/// Decides when a connection has timed out.
#[derive(Debug)]
pub struct Watchdog {
    /// The phase and progress of the last sample, and when they were first seen.
    state: (Phase, u64),
    since: Instant,
    is_closing: bool,
}

impl Watchdog {
    pub fn new(now: Instant) -> Self {
        Self { state: (Phase::Headers, 0), since: now, is_closing: false }
    }

    /// Processes a sample. Returns [`Verdict::Close`] at most once.
    pub fn check(
        &mut self,
        activity: &Activity,
        limits: &Limits,
        is_shutting_down: bool,
        now: Instant,
    ) -> Verdict {
        let phase = activity.phase();
        if self.state != (phase, activity.progress) {
            self.state = (phase, activity.progress);
            self.since = now;
        }

        let timeout = match phase {
            Phase::Serving => Duration::MAX,
            Phase::Blocked => limits.send_timeout,
            Phase::Headers => limits.header_timeout,
            Phase::Idle if self.is_closing => limits.header_timeout,
            Phase::Idle if is_shutting_down => limits.shutdown_idle_timeout,
            Phase::Idle => limits.idle_timeout,
        };

        let has_expired = now.duration_since(self.since) >= timeout;
        if has_expired && (self.is_closing || phase == Phase::Blocked) {
            return Verdict::Abort;
        }

        // GOAWAY loses no request, so an HTTP/2 connection does not have to be idle.
        let must_go_away = activity.is_http2
            && (is_shutting_down || activity.cancellations > limits.cancellations);
        if self.is_closing || !(has_expired || must_go_away) {
            return Verdict::Keep;
        }

        self.is_closing = true;
        self.since = now;
        Verdict::Close
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples a constant activity every second, and returns the times of the verdicts up to the
    /// abort.
    fn verdicts(activity: Activity, is_shutting_down: bool) -> Vec<(u64, Verdict)> {
        let (start, limits) = (Instant::now(), Limits::default());
        let mut watchdog = Watchdog::new(start);
        let mut verdicts = Vec::new();
        for second in 0..1000 {
            let now = start + Duration::from_secs(second);
            let verdict = watchdog.check(&activity, &limits, is_shutting_down, now);
            verdicts.extend((verdict != Verdict::Keep).then_some((second, verdict)));
            if verdict == Verdict::Abort {
                break;
            }
        }
        verdicts
    }

    #[test]
    fn each_phase_has_its_timeout() {
        use Verdict::{Abort, Close};
        let idle = Activity { progress: 2, ..Activity::default() };
        let serving = Activity { requests: 2, blocked_responses: 1, ..idle };
        assert_eq!(verdicts(Activity::default(), false), [(15, Close), (30, Abort)]);
        assert_eq!(verdicts(Activity { has_received: true, ..idle }, false)[0], (15, Close));
        assert_eq!(verdicts(idle, false), [(90, Close), (105, Abort)]);
        assert_eq!(verdicts(idle, true)[0], (5, Close));
        assert!(verdicts(serving, true).is_empty());
        assert_eq!(verdicts(Activity { is_http2: true, ..serving }, true), [(0, Close)]);
        assert_eq!(verdicts(Activity { blocked_responses: 2, ..serving }, false), [(60, Abort)]);
        assert_eq!(verdicts(Activity { is_write_blocked: true, ..idle }, false), [(60, Abort)]);
    }
}
