//! Manager selection and backoff for new sessions. Deterministic.

use std::collections::HashMap;
use std::error::Error;
use std::time::Duration;

use swarm_rpc::request_id;
use swarm_throttle::Backoff;
use tokio::time::Instant;
use tonic::{Code, Status};

/// Delays between sessions, excluding jitter. They are short, so that a recovered manager is found
/// within seconds.
pub const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));
/// Penalty added to the attempt time of an unreachable manager, so that responsive managers are
/// tried first. A relocated cluster has many stale addresses, each of which takes seconds to time
/// out.
const UNREACHABLE_PENALTY: Duration = Duration::from_secs(10);

/// Selects the next manager based on the time of the last attempt with each.
pub struct ManagerPicker {
    /// Time of the last failed attempt, by address. For a manager that did not respond, it includes
    /// the penalty and may therefore be in the future.
    last_attempt_at: HashMap<String, Instant>,
    /// Starting position in the list, which spreads the nodes across managers.
    offset: usize,
}

impl ManagerPicker {
    pub fn new(offset: usize) -> Self {
        Self { last_attempt_at: HashMap::new(), offset }
    }

    /// Returns the least recently tried manager. Newly discovered managers are returned first,
    /// because all previous addresses are stale if the managers have moved.
    pub fn next<'m>(&mut self, managers: &'m [String]) -> Option<&'m String> {
        self.last_attempt_at.retain(|manager, _| managers.contains(manager));

        if managers.is_empty() {
            return None;
        }

        // `min_by_key` returns the first of equal elements, so rotate the list by the offset. A
        // manager that was never tried has the key `None`, which sorts before any time.
        let (before, after) = managers.split_at(self.offset % managers.len());
        after.iter().chain(before).min_by_key(|manager| self.last_attempt_at.get(*manager))
    }

    /// Records that a session with `manager` failed with `status`.
    pub fn record_failure(&mut self, manager: &str, status: &Status, now: Instant) {
        // Only transport errors have a source error, so a status without one was sent by the
        // manager.
        let has_responded = status.source().is_none() && status.code() != Code::DeadlineExceeded;
        let attempt_at = if has_responded { now } else { now + UNREACHABLE_PENALTY };
        self.last_attempt_at.insert(manager.to_owned(), attempt_at);
    }

    /// Returns whether to try the next manager immediately after `status`. This requires that the
    /// request was never sent, so that the attempt cost the managers nothing, and that at least one
    /// manager has not recently failed to respond.
    pub fn should_skip_backoff(&self, managers: &[String], status: &Status, now: Instant) -> bool {
        if !status.source().is_some_and(request_id::was_never_sent) {
            return false;
        }

        managers.iter().any(|manager| !self.is_penalized(manager, now))
    }

    /// Returns whether `manager` has recently failed to respond.
    fn is_penalized(&self, manager: &str, now: Instant) -> bool {
        self.last_attempt_at.get(manager).is_some_and(|attempt_at| *attempt_at > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn managers(names: &str) -> Vec<String> {
        names.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn rotates_through_managers_and_prefers_new_ones() {
        let (mut picker, start) = (ManagerPicker::new(4), Instant::now());
        let mut next = |addrs: &[String], at: u64| {
            let next = picker.next(addrs).cloned().unwrap();
            let rejected = Status::unavailable("the swarm does not have a leader");
            picker.record_failure(&next, &rejected, start + Duration::from_secs(at));
            next
        };
        let addrs = managers("a b c");
        assert_eq!([1, 2, 3, 4].map(|at| next(&addrs, at)), ["b", "c", "a", "b"]);
        let addrs = managers("a b c d e");
        assert_eq!([5, 6, 7].map(|at| next(&addrs, at)), ["e", "d", "c"]);
        assert_eq!(picker.next(&[]), None);
    }

    #[test]
    fn skips_backoff_until_all_managers_are_unreachable() {
        let error = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let refused = Status::from_error(Box::new(tonic::ConnectError(Box::new(error))));
        let (mut picker, now, addrs) = (ManagerPicker::new(0), Instant::now(), managers("a b"));
        assert!(!picker.should_skip_backoff(&addrs, &Status::unavailable("no leader"), now));
        picker.record_failure("a", &refused, now);
        assert!(picker.should_skip_backoff(&addrs, &refused, now));
        picker.record_failure("b", &refused, now);
        assert!(!picker.should_skip_backoff(&addrs, &refused, now));
    }

    #[test]
    fn prefers_responsive_manager_over_unreachable() {
        let connect_error = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let unreachable =
            [Status::deadline_exceeded("no response"), Status::from_error(connect_error.into())];
        for unreachable in unreachable {
            let (mut picker, now) = (ManagerPicker::new(0), Instant::now());
            picker.record_failure("a", &unreachable, now);
            let later = now + Duration::from_secs(1);
            picker.record_failure(
                "b",
                &Status::unavailable("the swarm does not have a leader"),
                later,
            );
            assert_eq!(picker.next(&managers("a b")).unwrap(), "b", "{unreachable:?}");
        }
    }
}
