//! The requests of a service's current version, and of the version that it has replaced.

use std::time::Duration;

use swarm_api::{HttpTraffic, Service};
use tokio::time::Instant;

use super::RECENT_PERIOD;
use super::counts::TrafficCounts;
use super::service_record::Window;

/// Time after their first error for which new tasks may fail requests while they warm up.
const WARM_UP: Duration = Duration::from_secs(5);
/// Errors have ended after this time without one, if enough requests have succeeded since the last.
const RECOVERY_TIME: Duration = Duration::from_secs(5);
const MIN_RECOVERY_REQUESTS: u64 = 3;

/// A number of requests, and of the errors among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    pub requests: u64,
    pub errors: u64,
}

impl RequestCounts {
    fn of(counts: &TrafficCounts) -> Self {
        Self { requests: counts.requests, errors: counts.errors }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            errors: self.errors.saturating_add(other.errors),
        }
    }
}

/// The requests that the proxies have reported for a release in this term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReleaseTraffic {
    /// All requests of the current version.
    pub new: RequestCounts,
    /// The part of `new` that shows whether the errors have outlasted the warm-up. Equal to `new`
    /// if no later request tells.
    pub latest: RequestCounts,
    /// The requests of the previous version, from the last minute in which it was current.
    pub old: RequestCounts,
    /// Number of requests that the current version had served when it failed the first.
    pub served_before_errors: u64,
    /// Time since the current series of errors began, or `None` if there is none.
    pub failing_for: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct ReleaseRecord {
    spec_version: u64,
    total: RequestCounts,
    /// Becomes `old` when the version is replaced.
    last_minute: Window,
    old: RequestCounts,
    served_before_errors: u64,
    errors: Option<ErrorSeries>,
}

#[derive(Clone, Copy, Debug)]
struct ErrorSeries {
    first_at: Instant,
    last_at: Instant,
    /// Number of requests that have succeeded since `last_at`.
    served_since: u64,
    /// The requests from [`WARM_UP`] after `first_at` on.
    after_warm_up: RequestCounts,
}

impl ErrorSeries {
    /// Returns the requests after the warm-up or, without any, the successes since the last error.
    fn latest(&self) -> Option<RequestCounts> {
        let served = RequestCounts { requests: self.served_since, errors: 0 };
        [self.after_warm_up, served].into_iter().find(|counts| counts.requests > 0)
    }

    fn has_ended(&self, now: Instant) -> bool {
        self.served_since >= MIN_RECOVERY_REQUESTS && now - self.last_at >= RECOVERY_TIME
    }
}

impl ReleaseRecord {
    /// Adds an entry of a node's report.
    pub(super) fn add(&mut self, service: &Service, entry: &HttpTraffic, now: Instant) {
        if self.spec_version != service.spec_version {
            // A version that was paused or rolled back is not the previous one, and must not lower
            // the bar for the next.
            let is_previous = self.spec_version == service.previous_spec_version;
            let old =
                if is_previous { RequestCounts::of(&self.last_minute.total()) } else { self.old };
            *self = Self { spec_version: service.spec_version, old, ..Self::default() };
        }

        let reported = TrafficCounts::from_report(entry);
        let counts = RequestCounts::of(&reported);
        if counts.requests == 0 {
            return;
        }
        if entry.spec_version != service.spec_version {
            // During the update, the old tasks show whether a shared dependency has failed.
            if entry.spec_version <= service.previous_spec_version {
                self.old = self.old.plus(counts);
            }
            return;
        }

        self.last_minute.add(&reported, now, RECENT_PERIOD);
        self.total = self.total.plus(counts);
        self.add_to_series(counts, now);
    }

    /// Forgets the requests of the current version, and keeps those of the previous one.
    pub(super) fn discard_current_version(&mut self) {
        *self = Self { spec_version: self.spec_version, old: self.old, ..Self::default() };
    }

    fn add_to_series(&mut self, counts: RequestCounts, now: Instant) {
        if counts.errors > 0 && self.errors.is_none_or(|series| series.has_ended(now)) {
            let after_warm_up = RequestCounts::default();
            let series =
                ErrorSeries { first_at: now, last_at: now, served_since: 0, after_warm_up };
            self.errors = Some(series);
        }
        let Some(series) = &mut self.errors else {
            self.served_before_errors = self.served_before_errors.saturating_add(counts.requests);
            return;
        };

        if now - series.first_at >= WARM_UP {
            series.after_warm_up = series.after_warm_up.plus(counts);
        }
        if counts.errors > 0 {
            series.last_at = now;
            series.served_since = 0;
        } else {
            series.served_since = series.served_since.saturating_add(counts.requests);
        }
    }

    /// Returns the traffic of the service's current version.
    pub(super) fn traffic(&self, service: &Service, now: Instant) -> ReleaseTraffic {
        if self.spec_version != service.spec_version {
            return ReleaseTraffic::default();
        }

        let series = self.errors.filter(|series| !series.has_ended(now));
        ReleaseTraffic {
            new: self.total,
            latest: series.and_then(|series| series.latest()).unwrap_or(self.total),
            old: self.old,
            served_before_errors: self.served_before_errors,
            failing_for: series.map(|series| now - series.first_at),
        }
    }
}
