//! Emits an event each time a container runs out of memory, including while its main process keeps
//! running.

mod watcher;

use std::future::pending;
use std::time::Duration;

use self::watcher::OomWatcher;
use crate::ExitStatus;

/// Delay between a notification and reading the state. The kernel notifies before it kills a
/// process. The delay also limits the rate of events.
const SETTLE_DELAY: Duration = Duration::from_millis(250);

/// Tracks the OOM kills of one run that have been reported.
pub(super) struct OomReporter {
    reported_kills: u64,
    /// Whether a previous daemon started the container, and has therefore reported the kills so
    /// far.
    is_restored: bool,
}

impl OomReporter {
    pub fn new(is_restored: bool) -> Self {
        Self { reported_kills: 0, is_restored }
    }

    /// Calls `report` for each out-of-memory condition in `cgroup`.
    pub async fn watch(&mut self, cgroup: &str, report: impl Fn()) -> ! {
        // Without a memory controller or a watcher, OOM kills are reported when the container
        // exits.
        let Ok(watcher) = OomWatcher::open(cgroup) else { pending::<!>().await };

        self.reported_kills = watcher.state().kills;
        // The container may have started before the watcher was opened.
        if self.reported_kills > 0 && !self.is_restored {
            report();
        }

        while watcher.changed().await.is_ok() {
            tokio::time::sleep(SETTLE_DELAY).await;
            let state = watcher.state();
            if state.is_blocked || state.kills > self.reported_kills {
                self.reported_kills = state.kills;
                report();
            }
        }
        pending().await
    }

    /// Returns whether the exit status includes an OOM kill that has not been reported.
    pub fn has_unreported_kill(&self, status: &ExitStatus) -> bool {
        status.oom_killed && status.oom_kills.max(1) > self.reported_kills
    }
}
