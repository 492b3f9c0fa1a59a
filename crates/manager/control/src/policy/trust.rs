//! Raises the trust level of a stack that has had operators, in two steps.
//!
//! The admin's confirmation locks the operators out, and makes the orchestrator replace the stack's
//! tasks. The stack stays restricted until the nodes have reported that the old tasks have stopped,
//! so no process of an operator ever runs in a trusted stack.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Service, Stack, StackPolicy, Task, stack};
use swarm_orchestrator::task_stacks;
use swarm_raft_store::{Transaction, View};

use crate::operator::ownership::members;
use crate::stack::{inputs, variables};

/// Maximum number of tasks that [`describe_remaining`] names.
const MAX_DESCRIBED: usize = 5;

/// Records the admin's confirmation in `policy`, unless it already has one. Returns whether the
/// stack can be trusted now. Otherwise, the caller must store the policy with a transition.
pub(super) fn raise(
    tx: &mut Transaction,
    stack: &str,
    policy: &mut StackPolicy,
    confirm: bool,
) -> Result<bool, ApiError> {
    let view = tx.view().clone();

    // The operator could push another commit at any time, so no review is enough.
    if follows_repository_of_operator(&view, stack) {
        return Err(ApiError::Conflict(format!(
            "stack {stack} follows a repository that an operator selected: run 'swarmctl stack \
             unfollow {stack}' or 'swarmctl stack follow' first"
        )));
    }
    if policy.is_confirmed() {
        return Ok(remaining_tasks(&view, stack, policy).next().is_none());
    }

    if !confirm {
        return Err(ApiError::Conflict(format!(
            "operators may have written the services, secrets, configs, volumes and images of stack \
             {stack}, and would control the nodes if a service with host access used them: deploy \
             that service in another stack, or review this one and run 'swarmctl stack policy' with \
             --confirm, which restarts all of its tasks at once"
        )));
    }

    let untrusted = variables::untrusted_names(&view, stack);
    if !untrusted.is_empty() {
        return Err(ApiError::Conflict(format!(
            "operators may have set the variables of stack {stack}: note the values that you need \
             with 'swarmctl stack variables --show', run 'swarmctl stack variables --env-rm {} \
             {stack}', and set the variables again after the confirmation",
            untrusted.join(" --env-rm ")
        )));
    }

    for service in members::<Service>(&view, stack) {
        remove_image_labels(tx, service)?;
    }
    inputs::forget(tx, stack)?;

    let metas = unterminated_tasks(&view, stack).filter_map(|task| task.meta);
    let newest = metas.map(|meta| meta.created_index).max();
    policy.confirmed_index = newest.unwrap_or(0);
    Ok(newest.is_none())
}

fn follows_repository_of_operator(view: &View, stack: &str) -> bool {
    let follow = view.by_name::<Stack>(stack).and_then(|stack| stack.follow.as_ref());
    follow.is_some_and(|follow| !follow.sign_builds)
}

/// Removes the labels with which a deployment keeps the current image if it seems to be the
/// declared one. An operator can have forged them.
fn remove_image_labels(tx: &mut Transaction, stored: &Service) -> Result<(), ApiError> {
    let mut service = stored.clone();
    let labels =
        &mut service.spec.get_or_insert_default().annotations.get_or_insert_default().labels;
    labels.retain(|key, _| key != stack::IMAGE_LABEL && key != stack::BUILD_LABEL);

    if service.labels() != stored.labels() {
        tx.update(service)?;
    }
    Ok(())
}

fn unterminated_tasks<'a>(view: &'a View, stack: &'a str) -> impl Iterator<Item = &'a Task> {
    view.all::<Task>().filter(move |task| {
        !task.is_terminal() && task_stacks(view, task).any(|name| name == stack)
    })
}

/// Returns the tasks that must stop before the confirmed transition of `policy` completes.
pub(super) fn remaining_tasks<'a>(
    view: &'a View,
    stack: &'a str,
    policy: &'a StackPolicy,
) -> impl Iterator<Item = &'a Task> {
    unterminated_tasks(view, stack).filter(move |task| policy.awaits_stop_of(task))
}

/// Describes the first [`remaining_tasks`], each with its node.
pub(super) fn describe_remaining(view: &View, stack: &str, policy: &StackPolicy) -> Vec<String> {
    if !policy.is_confirmed() {
        return Vec::new();
    }

    let mut descriptions = Vec::new();
    for task in remaining_tasks(view, stack, policy).take(MAX_DESCRIBED) {
        let name = task.slot_name();
        descriptions.push(match view.node_of(task) {
            Some(node) => format!("{name} on node {}", node.trusted_name()),
            None => name,
        });
    }
    descriptions
}
