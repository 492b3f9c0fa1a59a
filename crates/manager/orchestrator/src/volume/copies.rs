//! Copies of a volume: adoption of a current copy that reappears on another node, detection of
//! conflicts, and expiry of outdated copies. The terms are defined in [`crate::volume`].

use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{
    CopyRef, InventoryStatus, Node, RetainedCopy, Service, Volume, VolumeCondition,
    VolumeOperation, VolumeOperationKind, VolumePhase,
};

use super::binding::sharing_services;
use super::{set_owner, unavailable_reason};
use crate::meets_constraints;
use crate::orchestrate::clock_skew;
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;

/// Generation that a volume is created with. No operation commits it.
const FIRST_GENERATION: u64 = 1;
/// Number of entries in `Volume.retained` above which copies found in inventories are not added.
const MAX_RETAINED_COPIES: usize = 64;
/// Number of entries in `Volume.retained` above which the oldest expire early. It bounds the size
/// of the object.
const MAX_UNEXPIRED_COPIES: usize = 2 * MAX_RETAINED_COPIES;
/// Number of kept copies on a node above which its reports add no more.
const MAX_KEPT_COPIES_PER_NODE: usize = 8;
/// Maximum number of entries in `Volume.conflicts`.
const MAX_CONFLICTS: usize = 16;
/// Maximum number of generations by which a reported copy may be ahead of the managers. Without a
/// limit, a node could report a number near `u64::MAX` and leave none for later copies.
const MAX_GENERATION_GAP: u64 = 1 << 20;
/// Interval at which an overdue copy is checked while expiry is paused.
const PAUSED_EXPIRY_RECHECK: Duration = Duration::from_secs(600);

/// Reconciles the volume's copies with the nodes, and deletes a removed volume that has no copies
/// left.
pub(super) fn reconcile(pass: &mut Pass<'_>, volume_id: &Id<Volume>, wakeup: &mut WakeupTime) {
    let Some(mut volume) = pass.volume_including_deleted(volume_id).cloned() else { return };
    // A removed node can rejoin with a new ID, so the entry of a kept copy outlives its node.
    volume
        .retained
        .retain(|copy| pass.node(copy.node_id()).is_some() || (copy.is_kept && !copy.expired));
    let sealed = pass.sealed_copies(volume_id);
    if volume.pending_delete && sealed.is_empty() && volume.involved_nodes().next().is_none() {
        return pass.volumes.removed_ids.push(volume_id.to_owned());
    }

    let reported: Vec<(&Id<Node>, u64)> = pass
        .local_volumes(volume.name())
        .into_iter()
        .filter(|(_, local)| local.volume_id == volume.id)
        .map(|(node, local)| (node.id(), local.generation))
        .collect();
    recover_current_copy(pass, &mut volume, &reported);
    record_conflicts(pass, &mut volume, &reported, &sealed);
    if volume.awaits_inventories {
        volume.awaits_inventories = pass.all_nodes().any(Node::delays_volumes);
    }
    retain_untracked_copies(pass, &mut volume, &reported);
    if volume.pending_delete || !volume.is_in_doubt() {
        retire_sealed_copies(pass, &mut volume, &sealed);
    }

    clock_skew::correct_retention(pass, &mut volume);
    // An outdated copy may be the only data left while the current copy is unavailable.
    if volume.pending_delete || unavailable_reason(pass.view, &volume).is_none() {
        expire_copies(pass, &mut volume, wakeup);
    }

    pass.put_volume(volume);
}

/// Replaces a lost current copy with a reported copy that is at least as recent. Such a copy exists
/// after a node rejoins with a new ID, or after the cluster is recovered from a snapshot that
/// predates a commit. Nodes report only committed copies, so a report takes precedence over a
/// history in which the operation did not succeed.
fn recover_current_copy(pass: &Pass<'_>, volume: &mut Volume, reported: &[(&Id<Node>, u64)]) {
    let is_lost = match pass.owner_of(volume) {
        Some(_) => volume.condition() == VolumeCondition::Missing,
        None => unavailable_reason(pass.view, volume).is_some(),
    };
    if !is_lost || volume.operation.is_some() || volume.pending_delete {
        return;
    }

    let plausible = volume.generation..=max_plausible_generation(volume);
    let candidates = reported.iter().filter(|(node_id, generation)| {
        let is_lost_copy = volume.node_id() == Some(node_id) && *generation == volume.generation;
        // The node may have retired a kept copy since its report. Only a promotion reactivates it.
        let is_kept = kept_generations(volume, node_id).any(|kept| kept == *generation);

        plausible.contains(generation)
            && !is_lost_copy
            && !is_kept
            && may_own(pass, volume, node_id)
    });
    let Some(&(node_id, generation)) = candidates.max_by_key(|(_, generation)| *generation) else {
        return promote_newer_kept_copy(pass, volume);
    };

    if pass.owner_of(volume).is_some() {
        // If the cluster was recovered from a snapshot, the copy may be missing because its node
        // retired it after that snapshot. The node deletes a retired copy only if the volume lists
        // it as retained.
        volume.retire_current_copy(pass.now);
    }

    set_owner(pass, volume, node_id);
    volume.generation = generation;
    volume.last_generation = volume.last_generation.max(generation);
    volume.set_condition(VolumeCondition::Present);
    if volume.recovered_generation != 0 {
        volume.recovered_generation = generation;
    }
}

/// Replaces a lost current copy with a newer one that was reported, and kept, before the loss was.
fn promote_newer_kept_copy(pass: &Pass<'_>, volume: &mut Volume) {
    let newer = volume.retained.iter().filter(|copy| {
        copy.is_kept
            && !copy.expired
            && copy.generation > volume.generation
            && may_own(pass, volume, copy.node_id())
    });
    let Some(kept) = newer.max_by_key(|copy| copy.generation).cloned() else { return };

    volume.retire_standby(pass.now);
    volume.retire_current_copy(pass.now);

    set_owner(pass, volume, kept.node_id());
    volume.generation = volume.allocate_generation();
    volume.set_condition(VolumeCondition::New);
    volume.promoted_from = Some(CopyRef {
        node_id: kept.node_id,
        volume_id: volume.id.clone(),
        generation: kept.generation,
    });
}

fn max_plausible_generation(volume: &Volume) -> u64 {
    volume.last_generation.max(volume.generation).saturating_add(MAX_GENERATION_GAP)
}

/// Records the reported copies that the managers cannot rank below the current one.
///
/// Suppose that a volume is restored on another node, and the cluster is then recovered from an
/// earlier snapshot. Both nodes have a usable copy, and either may have received writes since. Only
/// the user can choose between them. The same applies to a sealed copy, whose operation may or may
/// not have been committed.
fn record_conflicts(
    pass: &Pass<'_>,
    volume: &mut Volume,
    reported: &[(&Id<Node>, u64)],
    sealed: &[&CopyRef],
) {
    let mut conflicts = Vec::new();
    for &(node_id, generation) in reported {
        // An owner with another generation reports its current copy as missing instead.
        let copy = CopyRef { node_id: node_id.into(), volume_id: volume.id.clone(), generation };
        if volume.node_id() != Some(node_id)
            && (may_be_newer(pass, volume, &copy) || may_be_original(pass, volume, &copy))
        {
            conflicts.push(copy);
        }
    }
    for &copy in sealed {
        if !is_expected(volume, copy) && may_be_newer(pass, volume, copy) {
            conflicts.push(copy.clone());
        }
    }

    conflicts.retain(|copy| {
        !volume.pending_delete && !is_retained(volume, Id::new(&copy.node_id), copy.generation)
    });
    conflicts.truncate(MAX_CONFLICTS);
    for copy in &conflicts {
        volume.last_generation = volume.last_generation.max(copy.generation);
    }
    volume.conflicts = conflicts;
}

/// Returns whether the copy may be from a commit that a recovery has undone. Only a node's first
/// inventory can contain such a copy. Otherwise, any worker could stop the tasks at any time.
///
/// A recovery also reverts the constraints, so it does not matter whether they exclude the node.
fn may_be_newer(pass: &Pass<'_>, volume: &Volume, copy: &CopyRef) -> bool {
    let Some(node) = pass.node(Id::new(&copy.node_id)) else { return false };
    let oldest = volume.generation.min(volume.recovered_generation.saturating_add(1));

    volume.recovered_generation != 0
        && node.initial_copies.contains(copy)
        && (oldest..=max_plausible_generation(volume)).contains(&copy.generation)
}

/// Returns whether the copy may be the current one, on an owner that has rejoined with a new ID.
/// While the owner is up, such a copy comes from a cloned disk, and must not stop the tasks.
fn may_be_original(pass: &Pass<'_>, volume: &Volume, copy: &CopyRef) -> bool {
    volume.node_id().is_some()
        && pass.owner_of(volume).is_none_or(Node::is_down)
        && copy.generation == volume.generation
        && may_own(pass, volume, Id::new(&copy.node_id))
}

/// Returns whether a sealed copy is about to be activated, is the standby copy, or belongs to the
/// operation in progress.
fn is_expected(volume: &Volume, copy: &CopyRef) -> bool {
    let is_current = copy.node_id == volume.node_id && copy.generation == volume.generation;
    let operation = volume.operation.as_ref();
    is_current
        || volume.is_standby_copy(&copy.node_id, copy.generation)
        || operation.is_some_and(|operation| operation.generation == copy.generation)
}

/// Records the sealed copies that nothing refers to. That of an operation that ended without a
/// commit expires at once, which a node cannot decide: recovered managers may have lost the commit.
/// Any other, such as the standby copy of a node that has rejoined, may be the only data left.
fn retire_sealed_copies(pass: &Pass<'_>, volume: &mut Volume, sealed: &[&CopyRef]) {
    for &copy in sealed {
        let node_id = Id::new(&copy.node_id);
        let status = pass.node(node_id).map(Node::inventory_status);

        if status == Some(InventoryStatus::Current)
            && !is_expected(volume, copy)
            && !is_retained(volume, node_id, copy.generation)
            && volume.retained.len() < MAX_UNEXPIRED_COPIES
        {
            let retained = RetainedCopy::new(copy.node_id.clone(), copy.generation, pass.now);
            let expired = volume.history.iter().any(|operation| {
                operation.generation == copy.generation && has_abandoned_copy(operation)
            });
            volume.retained.push(RetainedCopy { expired, ..retained });
        }
    }
}

/// Returns whether the ended operation has no further use for the copy of its generation.
fn has_abandoned_copy(operation: &VolumeOperation) -> bool {
    use VolumeOperationKind as Kind;

    match operation.kind() {
        Kind::Move | Kind::Restore | Kind::Snapshot => operation.phase() != VolumePhase::Succeeded,
        Kind::Backup => operation.snapshot.is_some(),
        Kind::Verify | Kind::Standby | Kind::Failover => false,
    }
}

fn is_retained(volume: &Volume, node_id: &Id<Node>, generation: u64) -> bool {
    volume.retained.iter().any(|copy| copy.node_id() == node_id && copy.generation == generation)
}

/// Returns whether the node meets the constraints of all services of the volume. Reports cannot
/// be verified, so otherwise any worker could claim a lost volume and, as its owner, receive the
/// password of its backups.
fn may_own(pass: &Pass<'_>, volume: &Volume, node_id: &Id<Node>) -> bool {
    let Some(node) = pass.node(node_id) else { return false };
    let mut specs = sharing_services(pass, volume).filter_map(Service::task_spec);
    specs.all(|spec| meets_constraints(node, spec))
}

fn kept_generations(volume: &Volume, node_id: &Id<Node>) -> impl Iterator<Item = u64> {
    let kept = volume.retained.iter().filter(move |copy| copy.is_kept && copy.node_id() == node_id);
    kept.map(|copy| copy.generation)
}

/// Records the reported copies that the volume does not list, so that their nodes stop offering them
/// to containers. One whose origin the managers do not know stays until a user decides.
///
/// Suppose that a volume moves from the only manager to a worker, and the manager is then reverted
/// to an earlier disk. The worker has the latest data. Its generation proves nothing, because the
/// manager may have reused and passed it before the worker connects. The tasks are not stopped,
/// because any worker can report such a copy.
fn retain_untracked_copies(pass: &Pass<'_>, volume: &mut Volume, reported: &[(&Id<Node>, u64)]) {
    let diverged = first_diverged_generation(pass, volume)..=max_plausible_generation(volume);

    for &(node_id, generation) in reported {
        // An owner with a newer copy reports the current one as missing, and the newer is adopted.
        let is_newer = diverged.contains(&generation)
            && volume.node_id() != Some(node_id)
            && !volume.pending_delete;
        let is_older = (FIRST_GENERATION..volume.generation).contains(&generation);
        if !(is_newer || is_older) || is_tracked(volume, node_id, generation) {
            continue;
        }

        let is_kept = !volume.pending_delete && !is_superseded(volume, node_id, generation);
        let has_capacity = if is_kept {
            kept_generations(volume, node_id).count() < MAX_KEPT_COPIES_PER_NODE
                && volume.retained.len() < MAX_UNEXPIRED_COPIES
        } else {
            volume.retained.len() < MAX_RETAINED_COPIES
        };

        // A copy that is not listed is never deleted.
        if has_capacity {
            let copy = RetainedCopy::new(node_id.into(), generation, pass.now);
            let size_bytes = reported_size(pass, volume, node_id);
            volume.retained.push(RetainedCopy { is_kept, size_bytes, ..copy });
            volume.last_generation = volume.last_generation.max(generation);
        }
    }
}

/// Returns the lowest generation at which a copy on another node may be newer than the current one.
/// Reverted managers allocate the same generation again. But while the current copy is not in use,
/// one with its generation may be the same data, on an owner that has rejoined.
fn first_diverged_generation(pass: &Pass<'_>, volume: &Volume) -> u64 {
    let is_in_use = volume.condition() != VolumeCondition::Missing
        && pass.owner_of(volume).is_some_and(Node::is_ready);

    if is_in_use && volume.generation > FIRST_GENERATION {
        volume.generation
    } else {
        volume.generation.saturating_add(1)
    }
}

/// Returns the size of the node's copy in bytes. If the node has not measured it yet, that of the
/// current copy is a better estimate than 0, which would invite a user to discard it.
fn reported_size(pass: &Pass<'_>, volume: &Volume, node_id: &Id<Node>) -> u64 {
    let mut inventory = pass.node(node_id).into_iter().flat_map(|node| &node.volumes);
    let measured = inventory.find(|local| local.volume_id == volume.id && local.size_bytes != 0);
    measured.map_or(volume.size_bytes, |local| local.size_bytes)
}

/// Returns whether the volume lists the copy, or the operation in progress is about to commit it.
fn is_tracked(volume: &Volume, node_id: &Id<Node>, generation: u64) -> bool {
    let copy = CopyRef { node_id: node_id.into(), volume_id: volume.id.clone(), generation };

    // The inventory can still list the source of a promotion after the node has renamed it.
    volume.promoted_from.as_ref() == Some(&copy)
        || volume.conflicts.contains(&copy)
        || is_retained(volume, node_id, generation)
        || volume.operation.iter().any(|operation| creates(operation, node_id, generation))
}

/// Returns whether the managers know that they have committed the copy, and replaced it later.
fn is_superseded(volume: &Volume, node_id: &Id<Node>, generation: u64) -> bool {
    let is_committed = volume.history.iter().any(|operation| {
        operation.phase() == VolumePhase::Succeeded && creates(operation, node_id, generation)
    });
    // The node of a kept copy may have rejoined with a new ID.
    let was_kept = volume.retained.iter().any(|copy| copy.is_kept && copy.generation == generation);

    generation < volume.generation && (generation == FIRST_GENERATION || is_committed) && !was_kept
}

fn creates(operation: &VolumeOperation, node_id: &Id<Node>, generation: u64) -> bool {
    operation.node_id == node_id.as_str() && operation.generation == generation
}

/// Expires the copies that earlier moves left on the node of the current copy. Called just before
/// another move retires the current copy, so that a volume that moves back and forth does not fill
/// the disks.
///
/// Only ancestors of the current copy expire. A copy from before a restore or abandonment has
/// different data, and is retained.
pub(super) fn expire_superseded(volume: &mut Volume) {
    // Follow the chain of moves back from the current generation. Generations are consecutive, so
    // the chain ends at one that a restore created, or at an abandonment, which is a gap in the
    // history. The phase is ignored: a restore that is listed as canceled may have been committed
    // after the snapshot from which the cluster was recovered.
    let mut oldest = volume.generation;
    for operation in volume.history.iter().rev() {
        if operation.generation == oldest && operation.kind() == VolumeOperationKind::Move {
            oldest = oldest.saturating_sub(1);
        }
    }

    for copy in &mut volume.retained {
        let is_ancestor = copy.node_id == volume.node_id && copy.generation >= oldest;
        if is_ancestor && copy.can_expire() {
            copy.expired = true;
        }
    }
}

/// Returns whether the managers were reverted, and no admin has checked the volumes since. They may
/// have repeated a canceled restore or forgotten a failover, so any outdated copy may be needed.
pub(super) fn is_expiry_paused(pass: &Pass<'_>) -> bool {
    pass.all_nodes().any(|node| node.revert_witness().is_some())
}

/// Expires the copies that are past their retention period, and the oldest beyond the limit.
fn expire_copies(pass: &Pass<'_>, volume: &mut Volume, wakeup: &mut WakeupTime) {
    // Newest first, so that `index` exceeds the limit for the oldest copies.
    let unexpired =
        volume.retained.iter_mut().rev().filter(|copy| !copy.expired && copy.can_expire());
    for (index, copy) in unexpired.enumerate() {
        let expires_at = copy.expires_at.as_ref().map(UnixTime::from);
        match expires_at.map(|time| clock_skew::retention_deadline(pass, time)) {
            Some(time) if time > pass.now && index < MAX_UNEXPIRED_COPIES => {
                wakeup.request_at(time)
            }
            _ if index < MAX_UNEXPIRED_COPIES && is_expiry_paused(pass) => {
                wakeup.request_at(pass.now + PAUSED_EXPIRY_RECHECK)
            }
            _ => copy.expired = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_before_an_adopted_restore_is_retained() {
        for (kind, is_expired) in
            [(VolumeOperationKind::Move, true), (VolumeOperationKind::Restore, false)]
        {
            let mut volume = Volume { node_id: "a".into(), generation: 1, ..Volume::default() };
            volume.operation =
                Some(VolumeOperation { kind: kind.into(), generation: 2, ..Default::default() });
            volume.end_operation(VolumePhase::Canceled, "", UnixTime::EPOCH);
            volume.retire_current_copy(UnixTime::EPOCH);
            (volume.node_id, volume.generation) = ("a".into(), 2);
            expire_superseded(&mut volume);
            assert_eq!(volume.retained[0].expired, is_expired, "{kind:?}");
        }
    }
}
