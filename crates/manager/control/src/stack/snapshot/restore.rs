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
    let replaced = take::new_record(&view, stack, &id, Cause::Rollback, snapshot.parts.len());
    let replaced = SnapshotRef { captured_at: Some(now.into()), ..replaced };
    for (volume, copy) in snapshot.parts.iter().filter_map(|(v, copy)| Some((*v, (*copy)?))) {
        writer.tx.update(exchange(&view, volume, copy, &replaced, now)?)?;
    }
    writer.tx.create(scope::capture_services(&view, stack, &id))?;

    stop_tasks(writer.tx, stack, "stopped for a rollback of the data")?;
    Ok((snapshot.record.clone(), manifest.clone()))
}

/// Returns the volume with `copy` as its current one.
fn exchange(
    view: &View,
    volume: &Volume,
    copy: &RetainedCopy,
    replaced: &SnapshotRef,
    now: UnixTime,
) -> Result<Volume, ApiError> {
    let name = volume.name();
    operation::copy_node(view, volume)?;
    if volume.condition() != VolumeCondition::Present {
        return Err(ApiError::Conflict(format!(
            "the data of volume {name} is not active yet: try again"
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
            retired.snapshot = Some(replaced.clone());
            retired.captured_at = replaced.captured_at;
        }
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
