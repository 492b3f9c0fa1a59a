//! Removes the revisions of a stack together with its last object. Docker clients remove a stack
//! one object at a time, so this applies to every transaction.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Config, Network, Secret, Service, Stack, StackManifest};
use swarm_raft_store::Transaction;

use crate::operator::ownership::{has_members, stack_name};

/// Removes the revisions of each stack that the transaction has left without objects.
pub fn remove_orphaned(tx: &mut Transaction) -> Result<(), ApiError> {
    let stacks: BTreeSet<String> = reduced_stacks::<Service>(tx)
        .chain(reduced_stacks::<Network>(tx))
        .chain(reduced_stacks::<Secret>(tx))
        .chain(reduced_stacks::<Config>(tx))
        .collect();

    for stack in stacks {
        let Some(stored) = tx.view().by_name::<Stack>(&stack) else { continue };
        if !awaits_objects(tx, stored) && !has_members(tx.view(), &stack) {
            remove(tx, &stack)?;
        }
    }
    Ok(())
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

/// Removes the revisions of `stack`, if it has any, and ends following.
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
