//! The copies that exist under a volume's name, and the promotion of one of them.
//!
//! A promotion never reuses a generation. It starts a new one on the node of the chosen copy, and
//! that node renames the copy. All other copies are retained, so a promotion can be undone.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::id::{self, Id};
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::volume::RETENTION_PERIOD;
use swarm_api::{Annotations, CopyRef, Node, RetainedCopy, Volume, VolumeCondition};
use swarm_orchestrator::volume::returned_node::reverted_owner;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::{
    DiscardVolumeCopyRequest, DiscardVolumeCopyResponse, ListVolumeCopiesRequest,
    ListVolumeCopiesResponse, PromoteRevertedCopiesRequest, PromoteRevertedCopiesResponse,
    PromoteVolumeCopyRequest, PromoteVolumeCopyResponse, VolumeCopy, VolumeCopyRole as Role,
};

use super::{lookup, operation};
use crate::context::ControlContext;

/// Length of a copy's ID, in hexadecimal digits.
const COPY_ID_LEN: usize = 12;

/// Lists the copies of one name, or of all managed and removed volumes.
pub async fn list(
    context: &ControlContext,
    request: ListVolumeCopiesRequest,
) -> Result<ListVolumeCopiesResponse, ApiError> {
    let view = context.view().await?;
    let names: BTreeSet<&str> = match request.volume.as_str() {
        "" => view.all::<Volume>().chain(view.pending_delete()).map(Volume::copy_name).collect(),
        name => BTreeSet::from([name]),
    };

    let copies = names.into_iter().flat_map(|name| copies_of(&view, name)).collect();
    Ok(ListVolumeCopiesResponse { copies })
}

/// Returns whether a reachable node has a copy that could replace the current one.
pub(super) fn has_alternative(view: &View, volume: &Volume) -> bool {
    let copies = copies_of(view, volume.name());
    copies.iter().any(|copy| copy.role() != Role::Current && ready_node(view, copy).is_some())
}

/// Returns the copies under `name`, starting with the current one.
fn copies_of(view: &View, name: &str) -> Vec<VolumeCopy> {
    let mut copies = Vec::new();

    if let Some(volume) = view.by_name::<Volume>(name) {
        let exists = volume.condition() != VolumeCondition::Missing || volume.is_reverted();
        if volume.node_id().is_some() && exists {
            let role = if volume.is_reverted() { Role::Outdated } else { Role::Current };
            let current = copy_ref(volume, &volume.node_id, volume.generation);
            let copy = describe(view, name, current, role);
            copies.push(VolumeCopy { size_bytes: volume.size_bytes, ..copy });
        }
        if let Some(standby) = &volume.standby
            && standby.captured_at.is_some()
        {
            let copy = copy_ref(volume, &standby.node_id, standby.generation);
            let copy = describe(view, name, copy, Role::Standby);
            let created_at = standby.captured_at;
            copies.push(VolumeCopy { size_bytes: volume.size_bytes, created_at, ..copy });
        }
        for conflict in &volume.conflicts {
            copies.push(describe(view, name, conflict.clone(), Role::Conflicting));
        }
        copies.extend(retained_copies(view, volume, Role::Outdated));
    }

    for removed in view.pending_delete::<Volume>().filter(|volume| volume.copy_name() == name) {
        copies.extend(retained_copies(view, removed, Role::Removed));
    }

    for node in view.all::<Node>() {
        for local in node.volumes.iter().filter(|local| local.name == name && !local.external) {
            if !lookup::is_tracked(view, local) {
                let copy = CopyRef { node_id: node.id.clone(), ..CopyRef::default() };
                copies.push(describe(view, name, copy, Role::Unmanaged));
            }
        }
    }
    copies
}

/// Returns the retained copies that are not being deleted, latest first.
fn retained_copies(view: &View, volume: &Volume, role: Role) -> Vec<VolumeCopy> {
    let mut copies = Vec::new();
    for retained in volume.retained.iter().rev().filter(|retained| !retained.expired) {
        let copy = copy_ref(volume, &retained.node_id, retained.generation);
        let expires_at = retained.expires_at;
        let role = match retained {
            RetainedCopy { snapshot: Some(_), .. } => Role::Snapshot,
            RetainedCopy { is_kept: true, .. } => Role::Kept,
            _ => role,
        };

        // A copy that is still sealed, such as a former standby copy, has never been current. With a
        // time, it would seem to have all writes until then, like the copy that was retired with it.
        let node = view.get::<Node>(retained.node_id());
        let is_sealed = node.is_some_and(|node| node.sealed_copies.contains(&copy));
        let retired_at = expires_at.map(|time| (UnixTime::from(&time) - RETENTION_PERIOD).into());

        let described = describe(view, volume.copy_name(), copy, role);
        copies.push(VolumeCopy {
            size_bytes: retained.size_bytes,
            created_at: retained.captured_at.or(described.created_at),
            retired_at: retired_at.filter(|_| !is_sealed && retained.captured_at.is_none()),
            expires_at: expires_at.filter(|_| retained.can_expire()),
            ..described
        });
    }
    copies
}

fn copy_ref(volume: &Volume, node_id: &str, generation: u64) -> CopyRef {
    CopyRef { node_id: node_id.to_owned(), volume_id: volume.id.clone(), generation }
}

/// Describes a copy with the details from its node's inventory.
fn describe(view: &View, name: &str, copy: CopyRef, role: Role) -> VolumeCopy {
    let node = view.get::<Node>(Id::new(&copy.node_id));
    let local = node.into_iter().flat_map(|node| &node.volumes).find(|local| {
        let is_same_copy = local.volume_id == copy.volume_id && local.generation == copy.generation;
        local.name == name && (is_same_copy || role == Role::Unmanaged)
    });

    // The generation is first, because the last bytes barely affect the digits that are kept.
    let identity = format!("{} {} {}", copy.generation, copy.node_id, copy.volume_id);
    let mut id = format!("{:016x}", id::stable_hash(&identity));
    id.truncate(COPY_ID_LEN);

    VolumeCopy {
        id,
        volume_name: name.to_owned(),
        hostname: node.map_or(copy.node_id.as_str(), Node::hostname).to_owned(),
        role: role.into(),
        size_bytes: local.map_or(0, |local| local.size_bytes),
        created_at: local.and_then(|local| local.created_at),
        copy: Some(copy),
        ..VolumeCopy::default()
    }
}

fn ready_node<'v>(view: &'v View, copy: &VolumeCopy) -> Option<&'v Node> {
    let node = view.get::<Node>(Id::new(&copy.copy.as_ref()?.node_id))?;
    if node.is_ready() { Some(node) } else { None }
}

/// Makes a copy current. If the volume was removed or is not managed, it is created.
pub async fn promote(
    context: &ControlContext,
    request: PromoteVolumeCopyRequest,
) -> Result<PromoteVolumeCopyResponse, ApiError> {
    let volume =
        context.update_object(&request.volume, |tx| promote_in(context, tx, &request)).await?;
    Ok(PromoteVolumeCopyResponse { volume: Some(volume) })
}

/// Promotes the copies on a node that was reverted to an older disk, in one transaction.
pub async fn promote_reverted(
    context: &ControlContext,
    request: PromoteRevertedCopiesRequest,
) -> Result<PromoteRevertedCopiesResponse, ApiError> {
    let promoted =
        context.write_idempotent(|tx| promote_reverted_in(context, tx, &request.node)).await?;
    if let Some(volumes) = promoted {
        return Ok(PromoteRevertedCopiesResponse { volumes });
    }

    // An earlier attempt of this request has promoted the copies.
    let view = context.store.view();
    let node = view.resolve::<Node>(&request.node)?;
    let volumes = view
        .all::<Volume>()
        .filter(|volume| volume.node_id == node.id && volume.promoted_from.is_some())
        .map(|volume| volume.name().to_owned())
        .collect();
    Ok(PromoteRevertedCopiesResponse { volumes })
}

fn promote_reverted_in(
    context: &ControlContext,
    tx: &mut Transaction,
    reference: &str,
) -> Result<Vec<String>, ApiError> {
    let view = tx.view().clone();
    let node = view.resolve::<Node>(reference)?;

    let mut names = Vec::new();
    for volume in view.all::<Volume>() {
        if reverted_owner(&view, volume).is_some_and(|owner| owner.id == node.id) {
            let name = volume.name().to_owned();
            let copy = copy_ref(volume, &node.id, volume.generation);
            let copy_id = describe(&view, &name, copy, Role::Outdated).id;
            promote_in(context, tx, &PromoteVolumeCopyRequest { volume: name.clone(), copy_id })?;
            names.push(name);
        }
    }

    if names.is_empty() {
        return Err(ApiError::Conflict(format!(
            "node {} has no volume that is waiting after a revert to an older disk: see 'swarmctl \
             volume ls'",
            node.trusted_name()
        )));
    }
    Ok(names)
}

fn promote_in(
    context: &ControlContext,
    tx: &mut Transaction,
    request: &PromoteVolumeCopyRequest,
) -> Result<id::IdBuf<Volume>, ApiError> {
    let view = tx.view().clone();
    let now = context.clock.now();
    let name = lookup::authorized_name(context, &view, &request.volume)?;

    let copies = copies_of(&view, &name);
    let chosen = find_copy(&copies, &name, &request.copy_id)?;
    let Some(node) = ready_node(&view, chosen) else {
        let host = &chosen.hostname;
        return Err(ApiError::Conflict(format!("the copy is on node {host}, which is not ready")));
    };

    let source = chosen.copy.clone().unwrap_or_default();
    let stored = view.by_name::<Volume>(&name).cloned();
    let is_stored = stored.is_some();
    let mut volume = stored.unwrap_or_else(|| new_volume(context, &view, &name, &source));
    if chosen.role() == Role::Current && !volume.is_in_doubt() {
        return Err(ApiError::Conflict(format!("this copy of volume {name} is already current")));
    }

    // A failover is not possible while another copy may be newer.
    if chosen.role() == Role::Standby && !volume.is_in_doubt() {
        return Err(ApiError::Conflict(format!(
            "this is the standby copy of volume {name}: run 'swarmctl volume failover {name}'"
        )));
    }

    operation::ensure_idle(&mut volume, now)?;
    volume.retire_all_copies(now);
    if chosen.role() == Role::Kept && source.generation >= volume.generation {
        // The copies have diverged, so the replaced one has writes that the chosen one lacks.
        for copy in &mut volume.retained {
            copy.is_kept |= copy.generation == volume.generation;
        }
    }

    if let Some(removed) = view.get_including_deleted::<Volume>(Id::new(&source.volume_id))
        && removed.pending_delete
    {
        let mut removed = removed.clone();
        keep_until_renamed(&mut removed, &source, now);
        tx.update(removed)?;
    }

    make_current(&mut volume, source, node, chosen.size_bytes, now);

    let id = volume.id().to_owned();
    if is_stored {
        tx.update(volume)?;
    } else {
        tx.create(volume)?;
    }
    Ok(id)
}

/// Starts a generation that consists of the copy `source` on `node`. The current copy must have been
/// retired.
pub(crate) fn make_current(
    volume: &mut Volume,
    source: CopyRef,
    node: &Node,
    size_bytes: u64,
    now: UnixTime,
) {
    keep_until_renamed(volume, &source, now);
    volume.generation = volume.allocate_generation();
    volume.node_id.clone_from(&node.id);
    node.hostname().clone_into(&mut volume.hostname);
    volume.size_bytes = size_bytes;
    volume.promoted_from = Some(source);
    volume.set_condition(VolumeCondition::New);
}

fn find_copy<'c>(
    copies: &'c [VolumeCopy],
    name: &str,
    id: &str,
) -> Result<&'c VolumeCopy, ApiError> {
    copies.iter().find(|copy| copy.id == id).ok_or_else(|| {
        ApiError::NotFound(format!(
            "volume {name} has no copy {id}: see 'swarmctl volume copy ls {name}'"
        ))
    })
}

/// Makes a node delete an outdated or kept copy. Fails while the current copy cannot be used, because
/// the chosen one may then be the last.
pub async fn discard(
    context: &ControlContext,
    request: DiscardVolumeCopyRequest,
) -> Result<DiscardVolumeCopyResponse, ApiError> {
    context.write_idempotent(|tx| discard_in(context, tx, &request)).await?;
    Ok(DiscardVolumeCopyResponse {})
}

fn discard_in(
    context: &ControlContext,
    tx: &mut Transaction,
    request: &DiscardVolumeCopyRequest,
) -> Result<(), ApiError> {
    let view = tx.view().clone();
    let mut volume = lookup::managed(context, &view, &request.volume)?;
    let copies = copies_of(&view, volume.name());
    let chosen = find_copy(&copies, volume.name(), &request.copy_id)?;

    operation::copy_node(&view, &volume)?;
    if volume.condition() != VolumeCondition::Present {
        let message = format!("the current copy of volume {} is not active yet", volume.name());
        return Err(ApiError::Conflict(message));
    }
    if !matches!(chosen.role(), Role::Outdated | Role::Kept) {
        let message = format!("copy {} is neither outdated nor kept", chosen.id);
        return Err(ApiError::Conflict(message));
    }

    let target = chosen.copy.clone().unwrap_or_default();
    for copy in &mut volume.retained {
        // A kept copy has another entry for each earlier ID of its node.
        let is_same_node = copy.node_id == target.node_id
            || (copy.is_kept && view.get::<Node>(copy.node_id()).is_none());
        copy.expired |= is_same_node && copy.generation == target.generation;
    }
    Ok(tx.update(volume)?)
}

/// Returns a volume without a copy. It inherits the labels and the backups of the removed volume of
/// `source`.
fn new_volume(context: &ControlContext, view: &View, name: &str, source: &CopyRef) -> Volume {
    let removed = view.get_including_deleted::<Volume>(Id::new(&source.volume_id));
    let annotations = removed.and_then(|volume| volume.annotations.clone()).unwrap_or_default();
    Volume {
        id: context.nth_new_id(0),
        annotations: Some(Annotations { name: name.to_owned(), ..annotations }),
        backup: removed.and_then(|volume| volume.backup.clone()),
        loaded_backup_id: removed.map(|volume| volume.loaded_backup_id.clone()).unwrap_or_default(),
        verified_backup_id: removed.map(|v| v.verified_backup_id.clone()).unwrap_or_default(),
        ..Volume::default()
    }
}

/// Restarts the retention period of `source`, so that it cannot expire before its node has acted.
fn keep_until_renamed(volume: &mut Volume, source: &CopyRef, now: UnixTime) {
    for copy in &mut volume.retained {
        if volume.id == source.volume_id
            && copy.node_id == source.node_id
            && copy.generation == source.generation
        {
            copy.expires_at = Some((now + RETENTION_PERIOD).into());
            copy.snapshot = None;
        }
    }
}
