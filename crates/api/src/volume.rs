//! Managed volumes: accessors for [`Volume`] and its operations. See `docs/design/volumes.md`.

pub mod backup_exclusion;
pub mod replica_data;

use std::time::Duration;

use crate::cluster::feature_gate::{Gate, containers_of};
use crate::cluster::version::MinorVersion;
use crate::generated::{
    Backup, BackupConsistency, CopyRef, InventoryStatus, LastRefresh, Node, NodeAvailability,
    NodeSpec, Object, RecentNode, RecentNodes, RetainedCopy, Volume, VolumeAssignment,
    VolumeBinding, VolumeCondition, VolumeOperation, VolumeOperationKind, VolumePhase, VolumeStage,
};
use crate::id::Id;
use crate::object::Stored;
use crate::text::size::format_decimal;
use crate::time::UnixTime;

/// Maximum number of entries in `Node.volumes`.
pub const MAX_LOCAL_VOLUMES: usize = 256;
/// Number of ended operations in `Volume.history`.
pub const HISTORY_LEN: usize = 8;
/// Time for which an outdated copy is retained.
pub const RETENTION_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of entries in [`RecentNodes`].
pub const MAX_RECENT_NODES: usize = 128;
/// Node label that makes a drain stop stateful tasks instead of moving their volumes. It is a label
/// so that Docker clients preserve it, and is removed when the drain ends.
pub const MAINTENANCE_LABEL: &str = "swarm.maintenance";
/// Label that `--force-new-cluster` sets on its node. Managed volumes wait until an admin sets it
/// to `false`, which Docker clients can do too. The manager then removes it.
pub const UNCONFIRMED_RECOVERY_LABEL: &str = "swarm.unconfirmed-recovery";
/// Label that the leader sets on a manager if a node has seen changes that the managers have lost.
/// Its value is the name of that node. Outdated copies do not expire until an admin removes it.
pub const CLUSTER_REVERTED_LABEL: &str = "swarm.cluster-reverted";
/// Volume label with the behavior on node loss: `wait` (the default), `recreate` or [`REBUILD`].
pub const NODE_LOSS_LABEL: &str = "swarm.on-node-loss";
/// Value of [`NODE_LOSS_LABEL`] for a volume whose data the other replicas have too.
pub const REBUILD: &str = "rebuild";

/// An older manager would wait for the lost node, and reject the next update of the service.
pub const REBUILD_GATE: Gate = Gate {
    name: "x-on-node-loss: rebuild",
    since: MinorVersion::FIRST.next(),
    fields: &[],
    count_uses: count_rebuilt_mounts,
};

fn count_rebuilt_mounts(stored: &Object) -> usize {
    let mounts = containers_of(stored).into_iter().flat_map(|container| &container.mounts);
    let policies = mounts.filter_map(|mount| mount.volume_labels.get(NODE_LOSS_LABEL));
    policies.filter(|policy| *policy == REBUILD).count()
}

impl NodeSpec {
    /// Sets whether a drain of the node is for maintenance.
    pub fn set_maintenance(&mut self, is_maintenance: bool) {
        let labels = &mut self.annotations.get_or_insert_default().labels;
        if is_maintenance {
            labels.insert(MAINTENANCE_LABEL.to_owned(), "true".to_owned());
        } else {
            labels.remove(MAINTENANCE_LABEL);
        }
    }
}

impl Node {
    /// Returns the value of [`CLUSTER_REVERTED_LABEL`].
    pub fn revert_witness(&self) -> Option<&str> {
        self.labels()?.get(CLUSTER_REVERTED_LABEL).map(String::as_str)
    }

    /// Sets [`CLUSTER_REVERTED_LABEL`].
    pub fn set_revert_witness(&mut self, witness: &str) {
        let annotations = self.spec.get_or_insert_default().annotations.get_or_insert_default();
        annotations.labels.insert(CLUSTER_REVERTED_LABEL.into(), witness.into());
    }

    /// Returns whether the node is drained, but keeps its managed volumes.
    pub fn is_in_maintenance(&self) -> bool {
        self.availability() == NodeAvailability::Drain
            && self.labels().is_some_and(|labels| labels.contains_key(MAINTENANCE_LABEL))
    }

    /// Returns whether the stored inventory predates a recovery of the cluster.
    pub fn has_outdated_inventory(&self) -> bool {
        self.inventory_status() == InventoryStatus::Outdated
    }

    /// Returns whether managed volumes wait for the node after a recovery: for its inventory, or for
    /// the confirmation of a recovery that was forced from its state.
    pub fn delays_volumes(&self) -> bool {
        self.has_outdated_inventory()
            || self.labels().is_some_and(|labels| labels.contains_key(UNCONFIRMED_RECOVERY_LABEL))
    }

    /// Returns whether the node is missing from the recovered state, and only another node has named
    /// it. It may have been removed since, so it is denied access until an admin activates it.
    pub fn is_unconfirmed(&self) -> bool {
        let has_registered = self.description.as_ref().is_some_and(|d| d.engine.is_some());
        self.has_outdated_inventory()
            && !has_registered
            && self.availability() != NodeAvailability::Active
    }

    /// Marks the stored inventory as current. `is_recovered` selects the volumes whose copies are
    /// recorded as initial ones if this is the node's first inventory. A later one can only remove
    /// initial copies, so that a node cannot withdraw a conflict and then cause it again.
    pub fn confirm_inventory(&mut self, is_recovered: impl Fn(&Id<Volume>) -> bool) {
        let mut copies = self.sealed_copies.clone();
        for local in &self.volumes {
            let volume_id = local.volume_id.clone();
            copies.push(CopyRef {
                node_id: self.id.clone(),
                volume_id,
                generation: local.generation,
            });
        }

        if self.inventory_status() == InventoryStatus::Current {
            copies.retain(|copy| self.initial_copies.contains(copy));
        } else {
            copies.retain(|copy| Id::non_empty(&copy.volume_id).is_some_and(&is_recovered));
        }
        self.initial_copies = copies;
        self.set_inventory_status(InventoryStatus::Current);
    }
}

impl RecentNodes {
    /// Adds the `members` that joined last, and returns whether any of them was new.
    ///
    /// A node is not dropped for being absent from `members`: that is how the cluster looks after a
    /// recovery, which is when the entry is needed.
    pub fn record(&mut self, mut members: Vec<RecentNode>) -> bool {
        // Half of the entries are left for absent nodes, so the members never displace each other.
        members.sort_by_key(|member| member.created_index);
        members.drain(..members.len().saturating_sub(MAX_RECENT_NODES / 2));
        members.retain(|member| self.nodes.iter().all(|known| known.id != member.id));

        let has_new = !members.is_empty();
        self.nodes.append(&mut members);
        self.nodes.drain(..self.nodes.len().saturating_sub(MAX_RECENT_NODES));
        has_new
    }
}

impl Volume {
    /// Returns the binding to the current copy.
    pub fn binding(&self) -> VolumeBinding {
        VolumeBinding {
            name: self.name().to_owned(),
            volume_id: self.id.clone(),
            generation: self.generation,
            anonymous: self.anonymous.as_ref().and_then(|anonymous| anonymous.mount.clone()),
        }
    }

    /// Returns whether the current copy may lack writes, because its node was reverted to an older
    /// disk.
    pub fn is_reverted(&self) -> bool {
        self.reverted_generation != 0 && self.reverted_generation == self.generation
    }

    /// Returns whether another copy may be newer than the current one, so that no task may start.
    pub fn is_in_doubt(&self) -> bool {
        self.awaits_inventories || !self.conflicts.is_empty()
    }

    /// Returns whether the last backup is a dump that no verification has loaded. A script can exit
    /// with 0 after its dump has failed, so such a backup is not known to be usable.
    pub fn has_unverified_dump(&self) -> bool {
        let last = self.backup.as_ref().and_then(|status| status.last.as_ref());
        last.is_some_and(|backup| {
            backup.consistency() == BackupConsistency::Dump && backup.id != self.loaded_backup_id
        })
    }

    /// Returns the name of the volume's copies. Unlike [`Stored::name`], it remains set after the
    /// volume is removed.
    pub fn copy_name(&self) -> &str {
        self.annotations.as_ref().map_or("", |annotations| &annotations.name)
    }

    /// Returns a generation that has not been used before.
    pub fn allocate_generation(&mut self) -> u64 {
        self.last_generation = self.last_generation.max(self.generation).saturating_add(1);
        self.last_generation
    }

    /// Returns the operation with this ID, whether it is in progress or has ended.
    pub fn find_operation(&self, id: &str) -> Option<&VolumeOperation> {
        self.operation.iter().chain(&self.history).find(|operation| operation.id == id)
    }

    /// Returns the operation and the standby refresh in progress. A refresh does not count once the
    /// current copy is being replaced.
    pub fn active_operations(&self) -> impl Iterator<Item = &VolumeOperation> {
        let is_replaced = self.operation.as_ref().is_some_and(|op| op.kind().creates_generation());
        let refresh = self.standby.as_ref().and_then(|standby| standby.refresh.as_ref());
        self.operation.iter().chain(refresh.filter(|_| !is_replaced))
    }

    /// Returns the stored operation and standby refresh.
    pub fn operations_mut(&mut self) -> impl Iterator<Item = &mut VolumeOperation> {
        let refresh = self.standby.as_mut().and_then(|standby| standby.refresh.as_mut());
        self.operation.iter_mut().chain(refresh)
    }

    /// Returns whether the node's copy of this generation is the standby copy or its spare.
    pub fn is_standby_copy(&self, node_id: &str, generation: u64) -> bool {
        self.standby.as_ref().is_some_and(|standby| {
            standby.node_id == node_id
                && [standby.generation, standby.spare_generation].contains(&generation)
        })
    }

    /// Returns whether a failover loses nothing, because a host shutdown has updated the standby
    /// copy after the last write.
    pub fn has_up_to_date_standby(&self) -> bool {
        self.standby
            .as_ref()
            .is_some_and(|standby| standby.last_refresh() == LastRefresh::Succeeded)
    }

    /// Turns the standby copy, if any, into an outdated one.
    pub fn retire_standby(&mut self, now: UnixTime) {
        let Some(standby) = self.standby.take() else { return };
        if standby.node_id.is_empty() {
            return;
        }

        let copy = RetainedCopy::new(standby.node_id.clone(), standby.generation, now);
        self.retained.push(RetainedCopy {
            expired: standby.captured_at.is_none(),
            captured_at: standby.captured_at,
            size_bytes: self.size_bytes,
            ..copy
        });
    }

    /// Moves the operation in progress, if any, to the history.
    pub fn end_operation(&mut self, phase: VolumePhase, error: &str, now: UnixTime) {
        let Some(mut operation) = self.operation.take() else { return };
        operation.set_phase(phase);
        error.clone_into(&mut operation.error);
        operation.phase_changed_at = Some(now.into());
        self.history.push(operation);
        self.history.drain(..self.history.len().saturating_sub(HISTORY_LEN));
    }

    /// Marks the current copy, if any, as outdated. It is deleted after [`RETENTION_PERIOD`].
    pub fn retire_current_copy(&mut self, now: UnixTime) {
        let node_id = std::mem::take(&mut self.node_id);
        self.hostname.clear();
        self.promoted_from = None;
        if !node_id.is_empty() {
            let copy = RetainedCopy::new(node_id, self.generation, now);
            self.retained.push(RetainedCopy { size_bytes: self.size_bytes, ..copy });
        }
    }

    /// Retires the current copy, its standby copy and all that conflict with it, because a user has
    /// chosen other data.
    pub fn retire_all_copies(&mut self, now: UnixTime) {
        self.retire_standby(now);
        self.retire_current_copy(now);
        self.recovered_generation = 0;
        self.awaits_inventories = false;
        for conflict in std::mem::take(&mut self.conflicts) {
            self.retained.push(RetainedCopy::new(conflict.node_id, conflict.generation, now));
        }
    }

    /// Retires all copies, so that the next task starts with an empty one.
    pub fn abandon(&mut self, now: UnixTime) {
        self.retire_all_copies(now);
        self.generation = self.allocate_generation();
        self.size_bytes = 0;
        self.abandoned_at = Some(now.into());
        self.first_restored_at = None;
        self.set_condition(VolumeCondition::New);
    }

    /// Marks the volume as removed, which frees its name. All of its copies expire after
    /// [`RETENTION_PERIOD`] at the latest.
    pub fn remove(&mut self, now: UnixTime) {
        self.retire_all_copies(now);
        for copy in self.retained.iter_mut().filter(|copy| !copy.can_expire()) {
            copy.is_kept = false;
            copy.snapshot = None;
            copy.expires_at = Some((now + RETENTION_PERIOD).into());
        }
        self.pending_delete = true;
    }

    /// Returns the nodes that receive the volume in their assignments. May contain duplicates.
    pub fn involved_nodes(&self) -> impl Iterator<Item = &Id<Node>> {
        let operation = self.operation.iter().map(|operation| &operation.node_id);
        let retained = self.retained.iter().map(|copy| &copy.node_id);
        let standby = self.standby.iter().map(|standby| &standby.node_id);
        let all = [&self.node_id].into_iter().chain(operation).chain(retained).chain(standby);
        all.filter_map(|id| Id::non_empty(id))
    }
}

impl RetainedCopy {
    /// Returns a copy of unknown size that is retained from `now` on.
    pub fn new(node_id: String, generation: u64, now: UnixTime) -> Self {
        let expires_at = Some((now + RETENTION_PERIOD).into());
        Self { node_id, generation, expires_at, ..Self::default() }
    }

    /// Returns whether the cluster deletes the copy automatically.
    pub fn can_expire(&self) -> bool {
        !self.is_kept && self.snapshot.is_none()
    }
}

impl VolumeOperation {
    /// Returns the stage that the node last reported.
    pub fn stage(&self) -> VolumeStage {
        self.progress.as_ref().map_or(VolumeStage::Working, |progress| progress.stage())
    }
}

impl VolumeOperationKind {
    /// Returns the noun for messages, such as `move`.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Verify => "verification",
            Self::Standby => "standby refresh",
            Self::Failover => "failover",
            Self::Snapshot => "snapshot",
        }
    }

    /// Returns whether a successful operation replaces the current copy.
    pub fn creates_generation(self) -> bool {
        matches!(self, Self::Move | Self::Restore | Self::Failover)
    }
}

impl Backup {
    /// Describes the loss of size if the backup is much smaller than the last regular one.
    pub fn describe_shrink(&self) -> Option<String> {
        if self.shrunk_from_bytes == 0 {
            return None;
        }

        let id = crate::id::short(&self.id);
        let before = format_decimal(self.shrunk_from_bytes);
        let after = format_decimal(self.size_bytes);
        Some(format!("backup {id} shrank from {before} to {after}"))
    }
}

impl BackupConsistency {
    /// Returns the name shown to users and stored in the snapshot's tags.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Dump => "dump",
            Self::Freeze => "freeze",
            Self::Stop => "stop",
            Self::Snapshot => "snapshot",
        }
    }

    /// Inverse of [`Self::name`].
    pub fn from_name(name: &str) -> Self {
        let all = [Self::Dump, Self::Freeze, Self::Stop, Self::Snapshot];
        all.into_iter().find(|consistency| consistency.name() == name).unwrap_or(Self::Unknown)
    }
}

impl VolumeAssignment {
    /// Returns the ID of the assigned volume.
    pub fn volume_id(&self) -> &Id<Volume> {
        self.volume.as_ref().map_or(Id::new(""), Volume::id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_keeps_the_latest_operations() {
        let mut volume = Volume::default();
        for id in 0..HISTORY_LEN + 2 {
            volume.operation = Some(VolumeOperation { id: id.to_string(), ..Default::default() });
            volume.end_operation(VolumePhase::Succeeded, "", UnixTime::EPOCH);
        }
        assert_eq!(volume.history.len(), HISTORY_LEN);
        assert!(volume.find_operation("1").is_none() && volume.find_operation("2").is_some());
    }

    #[test]
    fn recent_nodes_outlive_their_membership_up_to_a_limit() {
        let node =
            |n: u64| RecentNode { id: n.to_string(), created_index: n, ..Default::default() };
        let mut recent = RecentNodes::default();
        assert!(recent.record(vec![node(2), node(1)]));
        assert!(!recent.record(vec![node(1)]));
        assert_eq!(recent.nodes, [node(1), node(2)]);

        for last in 3..500 {
            assert!(recent.record((1..=last).map(node).collect()));
        }
        assert!(!recent.record((1..500).map(node).collect()));
        assert_eq!(recent.nodes.len(), MAX_RECENT_NODES);
        assert_eq!(recent.nodes.last(), Some(&node(499)));
    }

    #[test]
    fn generations_are_not_reused() {
        let mut volume = Volume { generation: 3, ..Volume::default() };
        assert_eq!([volume.allocate_generation(), volume.allocate_generation()], [4, 5]);
    }
}
