//! Removes the clones whose lifetime has ended, and whatever an interrupted client has left behind.
//! Every deadline is in the store, so a new leader continues.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::stack::namespace;
use swarm_api::stack::stack_clone::Scrub;
use swarm_api::time::UnixTime;
use swarm_api::{Stack, Task, Volume};
use swarm_controller::changes::affects;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Transaction, View};
use swarm_rpc::stack_part::Fate;
use swarm_rpc::{RemoveStackRequest, RemoveStackResponse};

use crate::context::ControlContext;
use crate::stack::remove::remove_parts;
use crate::stack::snapshot;

/// Time for a client to take its next step: to use a snapshot, to remove a rehearsal that has ended, or
/// to let a scrubbed clone serve.
const CLIENT_TIME: Duration = Duration::from_secs(300);
/// Interval between checks whether the tasks of an expired clone have stopped.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longest wait for a deadline, after which the clock is read again.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// Removes expired clones with all of their data, and the snapshots that no clone has used.
pub struct CloneExpiry {
    /// The write path, with the rights of an admin.
    pub context: ControlContext,
}

/// Something that is removed at a certain time.
#[derive(Clone, PartialEq)]
pub enum Expiring {
    /// The key of the job is the name of the clone.
    Clone(UnixTime),
    /// The key of the job is the ID of the snapshot.
    Snapshot { stack: String, deadline: UnixTime },
}

impl Controller for CloneExpiry {
    type Input = Expiring;
    const NAME: &'static str = "clone-expiry";

    fn is_relevant(change: &Change) -> bool {
        affects::<Stack>(change) || affects::<Volume>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<Expiring> {
        let mut jobs = Vec::new();
        for stack in view.all::<Stack>() {
            jobs.extend(
                deadline(stack).map(|time| (stack.name().to_owned(), Expiring::Clone(time))),
            );
        }

        let copies = view.all::<Volume>().flat_map(Volume::snapshots);
        for (record, _) in copies.filter(|(record, _)| record.is_for_clone()) {
            let deadline = record.captured_at.map_or(UnixTime::EPOCH, UnixTime::from) + CLIENT_TIME;
            jobs.push((
                record.id.clone(),
                Expiring::Snapshot { stack: record.stack.clone(), deadline },
            ));
        }
        jobs.into_iter().collect()
    }

    async fn run(&self, key: &str, input: Expiring) -> Result<Next, JobError> {
        let context = &self.context;
        // A step of the clock must not delete data early.
        let now = context.clock.retention_time();
        let (Expiring::Clone(deadline) | Expiring::Snapshot { deadline, .. }) = &input;
        if *deadline > now {
            return Ok(Next::after(deadline.saturating_duration_since(now).min(MAX_DELAY)));
        }

        let write = context.write(|tx| match &input {
            Expiring::Clone(_) => remove_if_expired(context, tx, key, now),
            Expiring::Snapshot { stack, .. } => snapshot::discard_by_id(tx, stack, key, now),
        });
        write.await?;
        Ok(Next::after(POLL_INTERVAL))
    }
}

/// Returns the time at which `stack` is removed, if it is a clone that has one.
fn deadline(stack: &Stack) -> Option<UnixTime> {
    let state = stack.clone_state.as_ref()?;
    let expires_at = UnixTime::from(state.expires_at?);

    let awaits_client = state.is_rehearsal() || state.scrub() == Scrub::Pending;
    let outcome = stack.revisions.last().and_then(|revision| revision.outcome.as_ref());
    let finished_at = outcome.and_then(|outcome| outcome.finished_at).filter(|_| awaits_client);
    Some(finished_at.map_or(expires_at, |time| expires_at.min(UnixTime::from(time) + CLIENT_TIME)))
}

fn remove_if_expired(
    context: &ControlContext,
    tx: &mut Transaction,
    name: &str,
    now: UnixTime,
) -> Result<(), ApiError> {
    // A deployment may have renewed the lifetime.
    if tx.view().by_name::<Stack>(name).and_then(deadline).is_some_and(|time| time <= now) {
        purge(context, tx, name)?;
    }
    Ok(())
}

/// Removes the clone `name` with its data. If tasks are left, this removes its services, and lets the
/// rest expire at once. `context` must have the rights of an admin.
pub fn purge(
    context: &ControlContext,
    tx: &mut Transaction,
    name: &str,
) -> Result<RemoveStackResponse, ApiError> {
    let is_stopped = !has_tasks(tx.view(), name);
    let request = RemoveStackRequest { stack: name.to_owned(), purge: is_stopped };
    let mut response = remove_parts(context, tx, &request)?;
    for part in response.parts.iter_mut().filter(|part| part.fate() == Fate::Kept) {
        part.set_fate(Fate::Removed);
    }

    let Some(mut stack) = tx.view().by_name::<Stack>(name).cloned() else { return Ok(response) };
    let expired = Some(UnixTime::EPOCH.into());
    if let Some(state) = stack.clone_state.as_mut().filter(|state| state.expires_at != expired) {
        state.expires_at = expired;
        tx.update(stack)?;
    }
    Ok(response)
}

/// Even a task that has stopped can still add an anonymous volume to its stack.
fn has_tasks(view: &View, stack: &str) -> bool {
    view.all::<Task>().any(|task| {
        namespace(task.service_annotations.as_ref()) == stack
            && view.node_of(task).is_some_and(|node| !node.is_down())
    })
}
