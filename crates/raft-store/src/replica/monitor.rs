//! Monitors the Raft core's metrics for leadership changes, membership changes and fatal errors.
//!
//! The metrics change several times per heartbeat, so the monitor runs on the core's thread and
//! wakes no other thread unless it has a change to report.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::Replica;
use super::removed_members::RemovedMembers;
use crate::erased_arc::ErasedArc;
use crate::error::report_fatal;
use crate::member::{Leadership, Member};
use crate::raft::consensus::{Consensus, STOPPED_MESSAGE};

/// Publishes the state of the core. It holds clones of the channels instead of the [`Replica`],
/// because the replica owns the runtime that the monitor runs on.
struct Monitor {
    consensus: ErasedArc<Consensus>,
    leadership: watch::Sender<Leadership>,
    group_members: watch::Sender<Vec<Member>>,
    removed_members: Arc<RemovedMembers>,
    fatal_error: watch::Sender<Option<String>>,
    log_changed: Arc<Notify>,
    /// Maximum time between checks of the leader's lease, which can expire without a metrics
    /// update.
    lease_check_interval: Duration,
    cancel: CancellationToken,
}

impl Replica {
    /// Spawns the tasks that monitor `consensus` and maintain its log until shutdown.
    pub(super) fn spawn_monitor(&self, consensus: ErasedArc<Consensus>) {
        let log_changed = Arc::new(Notify::new());
        self.spawn_maintenance(consensus.clone(), Arc::clone(&log_changed));

        let monitor = Monitor {
            consensus,
            leadership: self.0.leadership.clone(),
            group_members: self.0.group_members.clone(),
            removed_members: Arc::clone(&self.0.removed_members),
            fatal_error: self.0.fatal_error.clone(),
            log_changed,
            lease_check_interval: self.0.config.heartbeat_interval * 2,
            cancel: self.0.cancel.clone(),
        };
        monitor.publish_group();
        self.spawn_on_raft_runtime(monitor.run());
    }

    /// Runs `task` on the core's thread until shutdown.
    pub(super) fn spawn_on_raft_runtime(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.0.cancel.clone().run_until_cancelled_owned(task);
        self.0.tasks.spawn_on(task, &self.0.runtime.handle());
    }
}

impl Monitor {
    async fn run(self) {
        let mut metrics = self.consensus.raft.metrics();
        let mut last_positions = None;
        let mut is_core_running = true;

        let message = loop {
            // Publish the members first, so that a subscriber finds the new leader among them.
            self.publish_group();
            let current = self.consensus.leadership();
            // A leader loses its lease if the other members fall silent, which changes no metrics.
            let lease_can_expire = current.is_leader && self.group_members.borrow().len() > 1;
            self.leadership.send_if_modified(|previous| {
                let changed = *previous != current;
                *previous = current;
                changed
            });

            // Wake the maintenance task if an entry was appended or applied, or a snapshot taken.
            let (state, positions) = {
                let current = metrics.borrow_watched();
                let positions = (current.last_log_index, current.last_applied, current.snapshot);
                (current.running_state.clone(), Some(positions))
            };
            if last_positions != positions {
                last_positions = positions;
                self.log_changed.notify_one();
            }

            match state {
                Ok(()) if is_core_running => {}
                Ok(()) | Err(Fatal::Stopped) => break STOPPED_MESSAGE.to_owned(),
                Err(error) => break error.to_string(),
            }

            // If the core has stopped, one more round reads the reason from its final metrics.
            is_core_running = tokio::select! {
                biased;
                changed = metrics.changed() => changed.is_ok(),
                () = self.consensus.leader_changed.notified() => true,
                () = tokio::time::sleep(self.lease_check_interval), if lease_can_expire => true,
            };
        };

        // The core is expected to stop during shutdown.
        if !self.cancel.is_cancelled() {
            report_fatal(&self.fatal_error, message);
        }
    }

    /// Publishes the member list if it has changed.
    fn publish_group(&self) {
        let current = self.consensus.group_members();
        self.group_members.send_if_modified(|previous| {
            let changed = *previous != current;
            if changed {
                self.removed_members.record_removals(previous, &current);
                previous.clone_from(&current);
            }
            changed
        });
    }
}
