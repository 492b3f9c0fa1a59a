//! Background work of a replica: log compaction, abandoned membership changes and warnings about
//! unreachable managers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::Node;
use swarm_api::id::IdBuf;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::Replica;
use super::compaction::Compactor;
use crate::erased_arc::ErasedArc;
use crate::member::MemberState;
use crate::raft::consensus::Consensus;

/// Interval between rounds while the log does not change. Rounds are still needed then, because the
/// disk can fill up or a member can fail.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum interval between rounds.
const MIN_INTERVAL: Duration = Duration::from_millis(150);

impl Replica {
    /// Spawns a task that runs a round of maintenance whenever `log_changed` is notified, until
    /// shutdown.
    pub(super) fn spawn_maintenance(
        &self,
        consensus: ErasedArc<Consensus>,
        log_changed: Arc<Notify>,
    ) {
        let replica = self.clone();
        let mut limits = self.0.limits.subscribe();
        let compactor = Compactor {
            log: self.0.log.clone(),
            snapshot_file: self.0.snapshot_file.clone(),
            snapshot_threshold_bytes: self.0.config.snapshot_threshold_bytes,
            limits: limits.clone(),
        };

        self.0.tasks.spawn(self.0.cancel.clone().run_until_cancelled_owned(async move {
            let mut unreachable = UnreachableMembers::new();
            loop {
                tokio::select! {
                    () = log_changed.notified() => sleep(MIN_INTERVAL).await,
                    Ok(()) = limits.changed() => {}
                    () = sleep(IDLE_INTERVAL) => {}
                }

                let is_disk_full = replica.check_disk_space().is_err();
                compactor.compact(&consensus, is_disk_full).await;
                replica.resume_joint_consensus(&consensus);
                log_reachability(&mut unreachable, &consensus);
            }
        }));
    }

    /// Completes an abandoned joint consensus in the background.
    fn resume_joint_consensus(&self, consensus: &ErasedArc<Consensus>) {
        if !consensus.is_joint_leader() {
            return;
        }

        let replica = self.clone();
        let consensus = consensus.clone();
        let cancel = self.0.cancel.clone();
        self.0.tasks.spawn(cancel.run_until_cancelled_owned(async move {
            // If the lock is held, another task is already completing the change.
            let Ok(_guard) = replica.0.membership_lock.try_lock() else { return };
            if let Err(error) = consensus.finish_joint_consensus().await {
                tracing::debug!(%error, "failed to complete membership change");
            }
        }));
    }
}

/// Outages by node ID.
type UnreachableMembers = BTreeMap<IdBuf<Node>, Outage>;

struct Outage {
    since: Instant,
    is_logged: bool,
}

/// Logs once on the leader when a member becomes unreachable and when it recovers. The warning is
/// delayed by one lease, because a new leader may not have contacted the member yet.
fn log_reachability(unreachable: &mut UnreachableMembers, consensus: &Consensus) {
    if !consensus.leadership().is_leader {
        return unreachable.clear();
    }

    let members = consensus.member_states();
    unreachable.retain(|node_id, _| members.iter().any(|m| m.member.node_id == *node_id));

    for MemberState { member, reachable, .. } in members {
        if reachable {
            if unreachable.remove(&member.node_id).is_some_and(|outage| outage.is_logged) {
                tracing::info!(
                    manager = member.node_id.as_str(),
                    addr = member.addr,
                    "manager is reachable again"
                );
            }
            continue;
        }

        let outage = unreachable
            .entry(member.node_id.clone())
            .or_insert_with(|| Outage { since: Instant::now(), is_logged: false });
        if !outage.is_logged && outage.since.elapsed() >= consensus.timer.lease_duration() {
            outage.is_logged = true;
            tracing::warn!(
                manager = member.node_id.as_str(),
                addr = member.addr,
                "manager is unreachable"
            );
        }
    }
}
