//! Decides when the HTTP proxy is reconciled again if no event occurs.

use std::time::Duration;

use swarm_http_proxy::supervisor::Report;

/// First interval of a wait. It grows by a quarter each time, because a streaming response can stay
/// open for a long time, and so can a port of another program.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum interval while requests to former backends are in progress.
const MAX_DRAIN_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum interval between attempts to correct an error, such as a port that is in use.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks of the ingress network's namespace.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);

/// The previous report and the interval that followed it.
#[derive(Default)]
pub(super) struct Polling {
    report: Report,
    interval: Duration,
}

impl Polling {
    /// Returns the time to wait after `report`.
    pub(super) fn next_interval(&mut self, report: Report) -> Duration {
        // A task is draining while the proxy has requests to it although it is no longer a backend.
        // `is_drain_unknown` means that the proxy did not respond, so any task may be draining.
        let previous = &self.report;
        let has_new_draining_task = !report.draining_tasks.is_subset(&previous.draining_tasks);
        let has_become_unknown = report.is_drain_unknown && !previous.is_drain_unknown;
        let is_draining = report.is_drain_unknown || !report.draining_tasks.is_empty();

        // The port may belong to a task that is stopping, such as the Traefik that the proxy
        // replaces. Clients are refused from its exit until the next attempt.
        let has_new_error = report.errors.len() > previous.errors.len();

        let longer = self.interval + self.interval / 4;
        self.interval = if has_new_draining_task || has_become_unknown || has_new_error {
            MIN_INTERVAL
        } else if is_draining {
            longer.min(MAX_DRAIN_INTERVAL)
        } else if report.errors.is_empty() {
            REPAIR_INTERVAL
        } else {
            longer.min(RETRY_INTERVAL)
        };
        self.report = report;
        self.interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draining(ids: &[&str]) -> Report {
        let draining_tasks = ids.iter().map(|id| (*id).to_owned()).collect();
        Report { draining_tasks, ..Report::default() }
    }

    #[test]
    fn port_in_use_is_retried_quickly_at_first() {
        let mut polling = Polling::default();
        polling.next_interval(Report::default());

        let failed = Report { errors: vec!["port in use".into()], ..Report::default() };
        let intervals: Vec<_> = (0..20).map(|_| polling.next_interval(failed.clone())).collect();
        assert_eq!((intervals[0], intervals[19]), (MIN_INTERVAL, RETRY_INTERVAL));
    }

    #[test]
    fn backs_off_until_another_task_drains() {
        let mut polling = Polling::default();
        let intervals: Vec<_> = (0..20).map(|_| polling.next_interval(draining(&["a"]))).collect();
        assert!(intervals.is_sorted());
        assert_eq!((intervals[0], intervals[19]), (MIN_INTERVAL, MAX_DRAIN_INTERVAL));
        assert_eq!(polling.next_interval(draining(&["a", "b"])), MIN_INTERVAL);
        assert_eq!(polling.next_interval(draining(&[])), REPAIR_INTERVAL);
        let unknown = Report { is_drain_unknown: true, ..Report::default() };
        assert_eq!(polling.next_interval(unknown), MIN_INTERVAL);
    }
}
