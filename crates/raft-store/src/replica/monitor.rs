//! Monitors the Raft core's metrics for leadership changes, membership changes and fatal errors. Also drives log
//! compaction and logs unreachable managers.

use std::collections::BTreeMap;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use tokio::time::Instant;

use super::Replica;
use super::compaction::Compactor;
use crate::erased_arc::ErasedArc;
use crate::member::MemberState;
use crate::raft::consensus::{Consensus, STOPPED_MESSAGE};

impl Replica {
    /// Spawns a task that monitors `consensus` until shutdown.
    pub(super) fn spawn_monitor(&self, consensus: ErasedArc<Consensus>) {
        let (leadership, fatal) = (self.0.leadership.clone(), self.0.fatal_error.clone());
        let replica = self.clone();
        let cancel = self.0.cancel.clone();
        let compactor = Compactor {
            log: self.0.log.clone(),
            snapshot_file: self.0.snapshot_file.clone(),
            snapshot_threshold_bytes: self.0.config.snapshot_threshold_bytes,
            limits: self.0.limits.subscribe(),
        };
        // Poll periodically, because the leader lease can expire without a metrics update.
        let mut ticker = tokio::time::interval(self.0.config.heartbeat_interval);
        ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        self.0.tasks.spawn(async move {
            let mut metrics = consensus.raft.metrics();
            let mut unreachable = UnreachableMembers::new();
            loop {
                let is_core_running = tokio::select! {
                    () = cancel.cancelled() => return,
                    changed = metrics.changed() => changed.is_ok(),
                    _ = ticker.tick() => {
                        compactor.compact(&consensus, replica.check_disk_space().is_err()).await;
                        replica.resume_joint_consensus(&consensus);
                        true
                    }
                };
                let current = consensus.leadership();
                leadership.send_if_modified(|previous| {
                    let changed = *previous != current;
                    previous.clone_from(&current);
                    changed
                });
                replica.publish_group(&consensus);
                log_reachability(&mut unreachable, &consensus);
                let state = metrics.borrow_watched().running_state.clone();
                let message = match state {
                    Ok(()) if is_core_running => continue,
                    Ok(()) | Err(Fatal::Stopped) => STOPPED_MESSAGE.to_owned(),
                    Err(error) => error.to_string(),
                };
                // The core is expected to stop during shutdown.
                if !cancel.is_cancelled() {
                    fatal.send_if_modified(|previous| {
                        previous.is_none() && previous.replace(message).is_none()
                    });
                }
                return;
            }
        });
    }

    /// Completes an abandoned joint consensus in the background.
    fn resume_joint_consensus(&self, consensus: &ErasedArc<Consensus>) {
        if !consensus.is_joint_leader() {
            return;
        }
        let (replica, consensus) = (self.clone(), consensus.clone());
        let cancel = self.0.cancel.clone();
        self.0.tasks.spawn(cancel.run_until_cancelled_owned(async move {
            // If the lock is held, another task is already completing the change.
            let Ok(_guard) = replica.0.membership_lock.try_lock() else { return };
            if let Err(error) = consensus.finish_joint_consensus().await {
                tracing::debug!(%error, "failed to complete membership change");
            }
        }));
    }

    /// Publishes the member list if it has changed.
    fn publish_group(&self, consensus: &Consensus) {
        let current = consensus.group_members();
        self.0.group_members.send_if_modified(|previous| {
            let changed = *previous != current;
            if changed {
                self.0.removed_members.record_removals(previous, &current);
                previous.clone_from(&current);
            }
            changed
        });
    }
}

/// Unreachable members by node ID, with the start of the outage and whether it was logged.
type UnreachableMembers = BTreeMap<String, (Instant, bool)>;

/// Logs once on the leader when a member becomes unreachable and when it recovers. The warning is delayed by one lease,
/// because a new leader may not have contacted the member yet.
fn log_reachability(unreachable: &mut UnreachableMembers, consensus: &Consensus) {
    if !consensus.leadership().is_leader {
        return unreachable.clear();
    }
    let members = consensus.member_states();
    unreachable.retain(|node_id, _| members.iter().any(|m| m.member.node_id == *node_id));
    for MemberState { member, reachable, .. } in members {
        if reachable {
            if let Some((_, true)) = unreachable.remove(&member.node_id) {
                tracing::info!(
                    manager = member.node_id,
                    addr = member.addr,
                    "manager is reachable again"
                );
            }
            continue;
        }
        let (since, logged) =
            unreachable.entry(member.node_id.clone()).or_insert_with(|| (Instant::now(), false));
        if !*logged && since.elapsed() >= consensus.timer.lease_duration() {
            *logged = true;
            tracing::warn!(manager = member.node_id, addr = member.addr, "manager is unreachable");
        }
    }
}
