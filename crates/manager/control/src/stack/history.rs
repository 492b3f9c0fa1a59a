//! Removes the revisions and variables of a stack together with its last object, unless the stack
//! has data. Docker clients remove a stack one object at a time, so this applies to every transaction.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Config, Network, Secret, Service, Stack, StackManifest};
use swarm_raft_store::{Transaction, View};

use super::data::StackData;
use crate::operator::ownership::{has_members, members, stack_name};

/// Removes the revisions of each stack that the transaction has left without objects or data.
pub fn remove_orphaned(tx: &mut Transaction) -> Result<(), ApiError> {
    let stacks: BTreeSet<String> = reduced_stacks::<Service>(tx)
        .chain(reduced_stacks::<Network>(tx))
        .chain(reduced_stacks::<Secret>(tx))
        .chain(reduced_stacks::<Config>(tx))
        .collect();

    for stack in stacks {
        let Some(stored) = tx.view().by_name::<Stack>(&stack) else { continue };
        if awaits_objects(tx, stored) || has_members(tx.view(), &stack) {
            continue;
        }

        if StackData::find(tx.view(), &stack).is_empty() {
            remove(tx, &stack)?;
        } else {
            unfollow(tx, &stack)?;
        }
    }
    Ok(())
}

/// Returns whether `stack` has nothing but what a removal keeps.
pub fn is_removed(view: &View, stack: &Stack) -> bool {
    stack.follow.is_none()
        && members::<Service>(view, stack.name()).next().is_none()
        && members::<Network>(view, stack.name()).next().is_none()
}

/// Ends following, and keeps the revisions and variables of `stack`.
pub fn unfollow(tx: &mut Transaction, stack: &str) -> Result<(), ApiError> {
    let followed = tx.view().by_name::<Stack>(stack).filter(|stored| stored.follow.is_some());
    let Some(followed) = followed.cloned() else { return Ok(()) };
    Ok(tx.update(Stack { follow: None, ..followed })?)
}

/// Returns whether a followed stack is empty because of its repository, and not because a user
/// removed it.
fn awaits_objects(tx: &Transaction, stack: &Stack) -> bool {
    if stack.follow.is_none() {
        return false;
    }

    // Either no commit has been deployed yet, or this transaction deploys one.
    stack.revisions.is_empty()
        || tx.changes::<Stack>().any(|(_, after)| after.is_some_and(|after| after.id == stack.id))
}

/// Removes the revisions and variables of `stack`, if it has any, and ends following.
pub fn remove(tx: &mut Transaction, stack: &str) -> Result<(), ApiError> {
    let Some(stored) = tx.view().by_name::<Stack>(stack).cloned() else { return Ok(()) };
    for revision in &stored.revisions {
        tx.remove::<StackManifest>(revision.manifest_id())?;
    }
    Ok(tx.remove::<Stack>(stored.id())?)
}

/// Returns the stack of each object that the transaction removed from its stack.
fn reduced_stacks<T: Stored>(tx: &Transaction) -> impl Iterator<Item = String> {
    tx.changes::<T>().filter_map(|(before, after)| {
        let stack = stack_name(before?);
        let remains =
            after.is_some_and(|after| !after.is_pending_delete() && stack_name(after) == stack);
        if remains { None } else { Some(stack.to_owned()) }
    })
}
