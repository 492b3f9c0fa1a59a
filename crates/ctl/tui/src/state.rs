//! Cluster state, built from manager updates. Performs no I/O; the caller provides the current
//! time.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant, SystemTime};

use swarm_client::cache::{Cache, Update};
use swarm_docker_types::time::human_duration;

use crate::event::{self, Event};
use crate::usage::Usage;

/// Maximum number of events to retain.
const MAX_EVENTS: usize = 500;
/// Time after the last confirmation from a manager at which the state is considered stale.
const STALE_AFTER: Duration = Duration::from_secs(2);

/// The current monotonic and wall-clock time.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic time, for local durations.
    pub instant: Instant,
    /// Wall-clock time, for comparison with object timestamps.
    pub time: SystemTime,
}

/// The data that the dashboard displays.
#[derive(Debug, Default)]
pub struct State {
    pub cache: Cache,
    pub usage: Usage,
    /// Causes of the problems that the statuses of services do not show, by service ID.
    pub service_problems: BTreeMap<String, String>,
    /// Recent events, newest first.
    pub events: VecDeque<Event>,
}

impl State {
    /// Applies an update received at `now`.
    pub fn apply(&mut self, update: Update, now: Now) {
        self.cache.apply_with(update, now.instant, |cache, change| {
            if let Some((highlight, text)) = event::describe(cache, change) {
                self.events.push_front(Event { time: now.time, highlight, text });
                self.events.truncate(MAX_EVENTS);
            }
        });
    }

    /// Returns a warning if the state may be outdated, or `None` if it was confirmed recently.
    pub fn stale_warning(&self, now: Now) -> Option<String> {
        let sync = &self.cache.sync;
        let age = sync.confirmed_at.map(|at| now.instant.saturating_duration_since(at));
        let warning = match age {
            Some(age) if age <= STALE_AFTER => return None,
            Some(age) => format!("last updated {} ago", human_duration(age).to_lowercase()),
            None => "waiting for cluster state".to_owned(),
        };

        match &sync.error {
            Some(error) => Some(format!("{warning}: {error}")),
            None => Some(warning),
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_client::cache::SyncError;

    use super::*;
    use crate::fixture::time_at;

    #[test]
    fn state_is_stale_after_two_seconds() {
        let mut state = State::default();
        assert_eq!(state.stale_warning(time_at(0)).as_deref(), Some("waiting for cluster state"));
        state.apply(Update::Confirmed(Vec::new()), time_at(0));
        assert_eq!(state.stale_warning(time_at(2)), None);
        state.apply(Update::Disconnected(SyncError::Timeout), time_at(3));
        let warning = state.stale_warning(time_at(5));
        assert_eq!(
            warning.as_deref(),
            Some("last updated 5 seconds ago: no manager is responding")
        );
        state.apply(Update::Confirmed(Vec::new()), time_at(6));
        assert_eq!(state.stale_warning(time_at(7)), None);
    }
}
