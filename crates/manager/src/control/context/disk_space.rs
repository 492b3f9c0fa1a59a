//! While the leader's disk is full, nothing is written that makes the cluster's state larger: the room that is left is for
//! removals and for records that must go on.

use swarm_api::service_spec::Mode;
use swarm_api::{Node, Service};
use swarm_raft_store::{Transaction, View};

use super::ControlContext;
use crate::error::ApiError;

/// Bytes by which something may grow all the same: a drained node or a service without replicas says a
/// little more than before, and frees much.
const GROWTH_ALLOWANCE: usize = 4 << 10;

impl ControlContext {
    /// Refuses a transaction that adds something, or asks for more tasks, if there is no room for it.
    pub(super) fn check_growth(&self, tx: &Transaction) -> Result<(), ApiError> {
        let mut services = tx.changes::<Service>();
        let grows = services.any(|(before, after)| after.map(replicas) > before.map(replicas));
        if grows || tx.grows_store(GROWTH_ALLOWANCE) {
            self.check_disk_space(tx.view())
        } else {
            Ok(())
        }
    }

    fn check_disk_space(&self, view: &View) -> Result<(), ApiError> {
        let Err(shortage) = self.managers.check_disk_space() else { return Ok(()) };
        let leader = self.managers.members().into_iter().find(|m| m.is_leader);
        let node = leader.and_then(|m| view.get::<Node>(&m.member.node_id));
        let location =
            node.map_or("the leader".into(), |node| format!("manager {}", node.hostname()));
        let message =
            format!("{}; what is there can still be removed", shortage.with_location(&location));
        Err(ApiError::InsufficientSpace(message))
    }
}

/// How many tasks it wants at a time; 0 where that depends on the nodes.
fn replicas(service: &Service) -> u64 {
    match service.mode() {
        Mode::Replicated(mode) => mode.replicas,
        Mode::ReplicatedJob(mode) => mode.max_concurrent,
        Mode::Global(_) | Mode::GlobalJob(_) => 0,
    }
}
