//! Requires a snapshot before each change of an image, in a stack that asks for that.
//!
//! The rule is part of the write path, so it covers every client, Git and automatic updates. The write
//! path takes the missing snapshot, and then runs the transaction again.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::service::auto_update;
use swarm_api::snapshot_ref::Cause;
use swarm_api::stack::snapshots::MAX_SNAPSHOTS;
use swarm_api::{Service, Stack};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::stack_snapshot::State;

use super::{all, discard, scope, take};
use crate::context::ControlContext;
use crate::operator::ownership::stack_name;

/// Time for which a snapshot also covers further changes of the same revision. Docker's CLI updates
/// the services of a stack one by one, and only the snapshot before the first one is of use.
const VALIDITY: Duration = Duration::from_secs(60);

/// Stores the number of snapshots to keep, which a deployment has declared. With 0, the existing
/// ones stay until a user removes them.
pub fn set_count(tx: &mut Transaction, stack: &str, count: u32) -> Result<(), ApiError> {
    if count > MAX_SNAPSHOTS {
        return Err(ApiError::Invalid(format!(
            "a stack can keep at most {MAX_SNAPSHOTS} snapshots"
        )));
    }

    let changed = tx.view().by_name::<Stack>(stack).filter(|old| old.update_snapshots != count);
    let Some(old) = changed.cloned() else { return Ok(()) };
    Ok(tx.update(Stack { update_snapshots: count, ..old })?)
}

/// Removes the oldest snapshots of each stack in which the transaction changes an image.
pub fn prune(context: &ControlContext, tx: &mut Transaction) -> Result<(), ApiError> {
    for stack in stacks_with_new_images(context, tx) {
        prune_stack(context, tx, &stack)?;
    }
    Ok(())
}

/// Removes the snapshots from before updates that exceed the stack's setting. The newest one of a
/// revision that has worked stays, because attempts to fix a failed update copy only damaged data.
fn prune_stack(
    context: &ControlContext,
    tx: &mut Transaction,
    stack: &Stack,
) -> Result<(), ApiError> {
    let view = tx.view().clone();
    let mut automatic = all(&view, stack.name());
    automatic.retain(|s| s.record.cause() == Cause::Update && s.state() != State::Taking);
    automatic.reverse();

    let has_worked =
        |number: u64| stack.revisions.iter().any(|r| r.number == number && r.result().has_worked());
    let last_good = automatic.iter().position(|snapshot| has_worked(snapshot.record.revision));

    for (index, snapshot) in automatic.iter().enumerate().skip(stack.update_snapshots as usize) {
        if Some(index) != last_good {
            discard(tx, snapshot, context.clock.now())?;
        }
    }
    Ok(())
}

/// Fails with [`ApiError::SnapshotRequired`] if an image changes without a snapshot. `before` is the
/// state that precedes the writes of `tx`.
pub fn check(context: &ControlContext, before: &View, tx: &Transaction) -> Result<(), ApiError> {
    for stack in stacks_with_new_images(context, tx) {
        let name = stack.name();
        scope::check_complete(context, tx.view(), name)?;

        let has_data = take::volumes_with_data(before, name).next().is_some();
        if has_data && !context.is_simulation && !has_snapshot(context, before, name) {
            return Err(ApiError::SnapshotRequired(name.to_owned()));
        }
    }
    Ok(())
}

/// Returns the stacks that ask for snapshots, and in which a service gets an image. A new service
/// counts, because it may be the job that migrates the database.
fn stacks_with_new_images(context: &ControlContext, tx: &Transaction) -> Vec<Stack> {
    // A rollback returns to images that have run, and must not wait or fail for lack of disk space.
    if context.acceptance.is_rollback {
        return Vec::new();
    }

    let mut names = BTreeSet::new();
    for (old, new) in tx.changes::<Service>() {
        if let Some(new) = new.filter(|new| !new.is_one_off() && old.map(image) != Some(image(new)))
        {
            names.insert(stack_name(new));
        }
    }

    let stacks = names.into_iter().filter_map(|name| tx.view().by_name::<Stack>(name));
    stacks.filter(|stack| stack.update_snapshots != 0).cloned().collect()
}

fn image(service: &Service) -> &str {
    service.spec.as_ref().map_or("", auto_update::image)
}

fn has_snapshot(context: &ControlContext, view: &View, stack: &str) -> bool {
    let revision = view.by_name::<Stack>(stack).map_or(0, Stack::latest_revision);
    let now = context.clock.now();

    all(view, stack).iter().any(|snapshot| {
        let record = snapshot.record;
        let is_recent = snapshot.captured_at().is_some_and(|time| now < time + VALIDITY);

        snapshot.state() == State::Complete
            && record.cause() == Cause::Update
            && record.revision == revision
            && (is_recent || record.id == take::new_id(context))
    })
}
