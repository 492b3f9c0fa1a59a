//! Stops the tasks that the policy of their stack no longer allows: those on excluded nodes, and
//! those that operators could enter before an admin confirmed a higher trust level.
//!
//! Operators write the specs, so nothing here depends on the settings for updates, disruptions or
//! stopping. The policy is compared with the tasks in every pass, and not only when it changes,
//! because a plan that predates the change can be committed after it.

use swarm_api::id::Id;
use swarm_api::service::constraint::Constraint;
use swarm_api::{Node, Service, StackPolicy, Task, stack};
use swarm_raft_store::View;

use super::enforce;
use crate::pass::Pass;
use crate::volume::replace;

const EXCLUDED_REASON: &str = "the policy of the stack excludes the node";
const CONFIRMED_REASON: &str = "the trust level of the stack is being raised";

/// Applies the policies to the tasks of a service, which may have been removed.
pub(crate) fn apply(pass: &mut Pass<'_>, service_id: &Id<Service>) {
    let view = pass.view;
    if !has_policies(view) {
        return;
    }

    let mut unconstrained = Vec::new();
    let mut forbidden = Vec::new();
    for task in pass.tasks_of_service(service_id) {
        for policy in policies_of(view, task) {
            if task.should_run() && missing_constraints(policy, task).next().is_some() {
                unconstrained.push(task.id().to_owned());
            }

            let is_excluded = !policy.constraints.is_empty()
                && task.occupies_node()
                && pass.node_of(task).is_some_and(|node| excludes(policy, node));
            if !task.force_stop && (is_excluded || policy.awaits_stop_of(task)) {
                forbidden.push((task.clone(), is_excluded, policy.has_host_access()));
            }
        }
    }

    for id in &unconstrained {
        add_constraints(pass, id);
    }

    let is_job = pass.service(service_id).is_some_and(Service::is_job);
    for (task, is_excluded, is_trusted) in forbidden {
        if !is_trusted {
            pass.edit_task(task.id(), |task| task.force_stop = true);
        }

        if is_excluded {
            enforce::stop_and_replace(pass, &task, EXCLUDED_REASON);
        } else if is_job {
            enforce::stop_and_replace(pass, &task, CONFIRMED_REASON);
        } else {
            // The admin has asked for a restart, so the restart policy does not apply.
            replace::restart(pass, &task, CONFIRMED_REASON);
        }
    }
}

/// Adds the constraints of the policy to the spec of a task, which the scheduler reads. An outdated
/// spec lacks those that were added since.
pub(crate) fn add_constraints(pass: &mut Pass<'_>, task_id: &Id<Task>) {
    if !has_policies(pass.view) {
        return;
    }

    let Some(task) = pass.task(task_id) else { return };
    let policies = policies_of(pass.view, task).into_iter();
    let missing: Vec<String> =
        policies.flat_map(|policy| missing_constraints(policy, task)).cloned().collect();
    if missing.is_empty() {
        return;
    }

    let Some(mut spec) = task.spec.as_deref().cloned() else { return };
    spec.placement.get_or_insert_default().constraints.extend(missing);
    pass.edit_task(task_id, |task| task.spec = Some(spec.into()));
}

/// Returns the stored policies of the task's [`stacks`].
fn policies_of<'v>(view: &'v View, task: &Task) -> Vec<&'v StackPolicy> {
    let Some(cluster) = view.cluster() else { return Vec::new() };
    stacks(view, task).filter_map(|name| cluster.stack_policies.get(name)).collect()
}

fn has_policies(view: &View) -> bool {
    view.cluster().is_some_and(|cluster| !cluster.stack_policies.is_empty())
}

/// Returns the stack in which the task was created, whose operators can enter it, and the stack to
/// which its service has moved since, if any.
pub fn stacks<'a>(view: &'a View, task: &'a Task) -> impl Iterator<Item = &'a str> {
    let original = stack::namespace(task.service_annotations.as_ref());
    let current = view.get::<Service>(task.service_id()).map(stack::stack_of);
    [original].into_iter().chain(current.filter(|name| *name != original))
}

fn missing_constraints<'a>(
    policy: &'a StackPolicy,
    task: &'a Task,
) -> impl Iterator<Item = &'a String> {
    let placement = task.spec.as_deref().and_then(|spec| spec.placement.as_ref());
    let existing = placement.map_or(&[][..], |placement| &placement.constraints);
    policy.constraints.iter().filter(move |constraint| !existing.contains(constraint))
}

fn excludes(policy: &StackPolicy, node: &Node) -> bool {
    !policy.constraints.iter().all(|text| Constraint::parse(text).is_ok_and(|c| c.matches(node)))
}
