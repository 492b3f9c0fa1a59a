//! The part of a rollback that returns the data of a snapshot.
//!
//! No file is copied. The snapshot's copies become current, and the replaced ones become a new
//! snapshot, so the same step undoes the rollback. It is part of the transaction that restores the
//! services, so no task ever starts with the code of one version on the data of the other.

use swarm_access::error::ApiError;
use swarm_api::id::short;
use swarm_api::object::Stored;
use swarm_api::snapshot_ref::Cause;
use swarm_api::time::UnixTime;
use swarm_orchestrator::volume::remedy::may_still_serve;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;
use swarm_rpc::stack_snapshot::State;

use super::{find, scope, take};
use crate::operator::ownership::members;
use crate::stack::writer::StackWriter;
use crate::volume::{copies, operation};

/// Makes the data of a snapshot current, and stops all tasks of the stack. Returns the snapshot, and
/// the manifest that the caller must restore.
pub fn exchange_data(
    writer: &mut StackWriter<'_>,
    reference: &str,
) -> Result<(SnapshotRef, StackManifest), ApiError> {
    let view = writer.tx.view().clone();
    let (context, stack) = (writer.context, writer.stack);
    let snapshot = find(&view, stack, reference)?;
    scope::authorize(context, &view, snapshot.parts.iter().map(|(volume, _)| *volume))?;

    let manifest = view.get::<StackManifest>(id::Id::new(&snapshot.record.id));
    let Some(manifest) = manifest.filter(|_| snapshot.state() == State::Complete) else {
        return Err(ApiError::Conflict(format!(
            "snapshot {} is not complete: see 'swarmctl stack snapshot ls {stack}'",
            short(&snapshot.record.id)
        )));
    };
    if snapshot.record.cause() == Cause::Update {
        take::check_limit(&view, stack)?;
    }

    let now = context.clock.now();
    let id = writer.new_id();
    let is_backup = snapshot.record.cause() == Cause::Restore;
    let has_data = |volume: &Volume| !is_backup || operation::has_available_data(&view, volume);
    let count = snapshot.parts.iter().filter(|(volume, _)| has_data(volume)).count();
    let replaced = take::new_record(&view, stack, &id, Cause::Rollback, count);
    let replaced = SnapshotRef { captured_at: Some(now.into()), ..replaced };
    for (volume, copy) in snapshot.parts.iter().filter_map(|(v, copy)| Some((*v, (*copy)?))) {
        let replaced = has_data(volume).then_some(&replaced);
        writer.tx.update(exchange(&view, volume, copy, replaced, now)?)?;
    }
    if count > 0 {
        writer.tx.create(scope::capture_services(&view, stack, &id))?;
    }

    stop_tasks(writer.tx, stack, "stopped for a rollback of the data")?;
    Ok((snapshot.record.clone(), manifest.clone()))
}

/// Returns the volume with `copy` as its current one. `replaced` is the snapshot that gets the current
/// copy, or `None` if a backup replaces data that is lost or has never existed.
fn exchange(
    view: &View,
    volume: &Volume,
    copy: &RetainedCopy,
    replaced: Option<&SnapshotRef>,
    now: UnixTime,
) -> Result<Volume, ApiError> {
    let name = volume.name();
    if replaced.is_some() {
        operation::copy_node(view, volume)?;
        if volume.condition() != VolumeCondition::Present {
            return Err(ApiError::Conflict(format!(
                "the data of volume {name} is not active yet: try again"
            )));
        }
    } else if may_still_serve(view, volume) {
        return Err(ApiError::Conflict(format!(
            "node {} is down, but its task may still be serving clients from volume {name}: start \
             the node's daemon, or turn the host off and remove the node",
            volume.hostname
        )));
    }
    let Some(node) = view.get::<Node>(copy.node_id()).filter(|node| node.is_ready()) else {
        return Err(ApiError::Conflict(format!(
            "the snapshot of volume {name} is on a node that is not ready: see 'swarmctl volume copy ls {name}'"
        )));
    };

    let mut new = volume.clone();
    operation::ensure_idle(&mut new, now)?;
    new.retire_all_copies(now);
    for retired in &mut new.retained {
        if retired.node_id == volume.node_id && retired.generation == volume.generation {
            retired.snapshot = replaced.cloned();
            retired.captured_at = replaced.and_then(|replaced| replaced.captured_at);
            // The node may return with writes that the backup lacks.
            retired.is_kept = replaced.is_none();
        }
    }

    if copy.snapshot.as_ref().is_some_and(|snapshot| snapshot.cause() == Cause::Restore) {
        new.first_restored_at.get_or_insert(now.into());
    }

    let source = CopyRef {
        node_id: node.id.clone(),
        volume_id: new.id.clone(),
        generation: copy.generation,
    };
    copies::make_current(&mut new, source, node, copy.size_bytes, now);
    Ok(new)
}

/// Stops the tasks at once, because a rolling update would let the replaced version use the restored
/// data. Also forgets automatic updates, whose images the restored services would otherwise keep.
pub fn stop_tasks(tx: &mut Transaction, stack: &str, reason: &str) -> Result<(), ApiError> {
    let view = tx.view().clone();
    for service in members::<Service>(&view, stack) {
        if service.auto_update_status.is_some() {
            tx.update(Service { auto_update_status: None, ..service.clone() })?;
        }

        let tasks = view.tasks_by_service(service.id());
        for mut task in tasks.filter(|task| task.should_run() && !task.is_terminal()).cloned() {
            task.set_desired_state(TaskState::Shutdown);
            reason.clone_into(&mut task.eviction_reason);
            tx.update(task)?;
        }
    }
    Ok(())
}
