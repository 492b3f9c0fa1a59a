//! Detects that the managers have lost committed changes, because all were reverted to snapshots.
//!
//! Example: an admin restores the only manager from a VM snapshot, so the store goes back from
//! version 900 to 700. A worker that has seen version 900 reveals the loss when it registers.
//!
//! Only the other nodes can know. Each presents the last version of the state that a leader has
//! sent it. A comparison with the current version would miss a revert as soon as the managers have
//! committed as many changes as they have lost, so it is compared with the terms of the state, and
//! with the highest version that this node can have received.
//!
//! A label records the revert until an admin removes it. No task is stopped, because a worker may
//! lie.

use std::collections::HashMap;

use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::volume::CLUSTER_REVERTED_LABEL;
use swarm_api::{Node, NodeRole};
use swarm_problem::node::CLUSTER_REVERTED;
use swarm_problem::{Object, Report};
use swarm_raft_store::{Position, StoreError, View};
use swarm_rpc::StateVersion;

use crate::Shared;

/// The versions that nodes can have received from this dispatcher and its predecessors.
pub(crate) struct SentVersions {
    /// The version at which this dispatcher started.
    initial: StateVersion,
    latest: Mutex<HashMap<IdBuf<Node>, SentIndexes>>,
}

/// The highest indexes that a dispatcher has sent to one node.
#[derive(Clone, Copy, Default)]
struct SentIndexes {
    any: u64,
    /// A leader that was restored with its memory raises `any` by sending assignments on a dead
    /// stream. This index rises only at the node's request.
    heartbeat: u64,
}

/// The kind of message that contains a version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SentIn {
    Heartbeat,
    Assignments,
}

impl SentVersions {
    /// `view` must contain everything that earlier leaders have committed.
    pub(crate) fn new(view: &View) -> Self {
        Self { initial: version_of(view), latest: Mutex::default() }
    }

    /// Records and returns the version to send to the node, or `None` if `view` is from a later
    /// term.
    pub(crate) fn record(
        &self,
        node_id: &Id<Node>,
        view: &View,
        message: SentIn,
    ) -> Option<StateVersion> {
        if !self.is_own_term(view) {
            return None;
        }

        let mut latest = self.latest.lock();
        let sent = latest.entry(node_id.to_owned()).or_default();
        sent.any = sent.any.max(view.version());
        if message == SentIn::Heartbeat {
            sent.heartbeat = sent.heartbeat.max(view.version());
        }
        Some(StateVersion { heartbeat_index: sent.heartbeat, ..version_of(view) })
    }

    /// Forgets the nodes that were removed.
    pub(crate) fn retain_members(&self, view: &View) {
        self.latest.lock().retain(|id, _| view.get::<Node>(id).is_some());
    }

    /// A deposed leader can apply entries of its successor before its dispatcher has stopped.
    fn is_own_term(&self, view: &View) -> bool {
        view.position().term_start == self.initial.term_start
    }

    /// Returns whether no leader in the history of `view` has sent `seen` to the node.
    fn is_lost(&self, view: &View, node_id: &Id<Node>, seen: StateVersion) -> bool {
        let initial = self.initial;

        // The user who recovers a cluster has accepted the loss of later changes.
        if initial.recovery_id != seen.recovery_id {
            return seen.recovery_id > initial.recovery_id;
        }

        let StateVersion { index, term_start, term_checksum, .. } = seen;
        if view.contradicts(Position { index, term_start, term_checksum }) {
            return true;
        }

        if initial.term_start != 0 && initial.term_start != seen.term_start {
            return seen.index >= initial.term_start;
        }

        // A leader that is restored with its memory continues its term.
        let sent = self.latest.lock().get(node_id).copied().unwrap_or_default();
        seen.index > sent.any.max(initial.index)
            || seen.heartbeat_index > sent.heartbeat.max(initial.index)
    }
}

fn version_of(view: &View) -> StateVersion {
    let Position { index, term_start, term_checksum } = view.position();
    let recovery_id = view.cluster().map_or(0, |cluster| cluster.recovery_id);
    StateVersion { index, term_start, recovery_id, term_checksum, heartbeat_index: 0 }
}

/// Returns the node that has the label, and the name of the witness.
fn find_label(view: &View) -> Option<(&Node, &str)> {
    view.all::<Node>().find_map(|node| Some((node, node.revert_witness()?)))
}

/// Records a revert if the registering node has seen a lost state. After an error, the node must
/// not get a session, whose heartbeats would replace its evidence.
pub(crate) async fn check(
    shared: &Shared,
    node_id: &Id<Node>,
    seen: Option<StateVersion>,
) -> Result<(), StoreError> {
    let versions = &shared.sent_versions;
    let Some(seen) = seen else { return Ok(()) };
    if !versions.is_lost(&shared.store.view(), node_id, seen) {
        return Ok(());
    }

    // The node may also have met a newer leader. This one then cannot commit in its own term.
    let commit = shared.store.transact(shared.clock.now(), |tx| {
        let view = tx.view();
        let Some(witness) = view.get::<Node>(node_id) else { return Ok(false) };
        if !versions.is_own_term(view) || find_label(view).is_some() {
            return Ok(false);
        }

        // The witness may be a removed node that the revert has brought back, to be removed again.
        let manager = view.all::<Node>().find(|node| node.role() == NodeRole::Manager);
        let mut node = manager.unwrap_or(witness).clone();
        node.set_revert_witness(witness.trusted_name());
        tx.update(node)?;
        Ok::<bool, StoreError>(true)
    });

    if commit.await? {
        tracing::warn!(node = %node_id, seen = seen.index, "the cluster state was reverted");
    }
    Ok(())
}

/// Reports a revert until an admin has acknowledged it.
pub(crate) fn report(view: &View, report: &mut Report) {
    let Some((node, witness)) = find_label(view) else { return };

    let cause = format!(
        "node {witness} has seen changes that the managers have lost, as after a revert to \
         snapshots"
    );
    let remedy = format!(
        "start all nodes, which may have newer copies of volumes; repeat the lost changes, \
         including removals of nodes and clients, and check the data of all volumes; then \
         run 'swarmctl node update --label-rm {CLUSTER_REVERTED_LABEL} {}'",
        node.id
    );
    report.add(&CLUSTER_REVERTED, Object::only("managers"), cause, remedy);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(term_start: u64, index: u64) -> StateVersion {
        StateVersion { index, term_start, ..StateVersion::default() }
    }

    fn is_lost(initial: StateVersion, seen: StateVersion) -> bool {
        let versions = SentVersions { initial, latest: Mutex::default() };
        versions.is_lost(&View::default(), Id::new("a"), seen)
    }

    #[test]
    fn entries_of_a_new_term_do_not_hide_a_single_lost_change() {
        let initial = version(50, 53);

        assert!(!is_lost(initial, version(10, 49)));
        assert!(is_lost(initial, version(10, 50)));
        assert!(!is_lost(initial, version(50, 53)), "the dispatcher has restarted in its term");
    }

    #[test]
    fn recovery_is_no_revert_but_its_loss_is() {
        let recovered = StateVersion { recovery_id: 7, ..version(50, 53) };

        assert!(!is_lost(recovered, version(10, 90)));
        assert!(is_lost(version(100, 100), recovered));

        let recovered_again = StateVersion { recovery_id: 8, ..version(60, 63) };
        assert!(!is_lost(recovered_again, recovered));
        assert!(is_lost(recovered, recovered_again));
    }
}
