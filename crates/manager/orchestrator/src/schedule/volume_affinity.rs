//! Volume affinity. A task that writes to unmanaged volumes prefers the node of its slot's previous
//! task, because any other node would provide empty volumes. If that node is ineligible, the
//! `scheduler` selects another.
//!
//! The tasks of a service that wakes from zero have no previous task. They prefer the nodes that
//! the autoscaler recorded, which also have the image.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::container::mount;
use swarm_api::id::Id;
use swarm_api::{Node, Task, TaskSpec, TaskState};
use swarm_scheduler::{
    Candidate, ClusterView, Decision, Outcome, Predecessor, TaskGroup, schedule,
};

use crate::pass::Pass;
use crate::slot::node_condition::{NodeCondition, stop_deadline};
use crate::slot::{Slot, mounts, was_prepared, writes_to_volume_of_node};

/// Number of consecutive failures after which affinity is ignored, because the node itself may be
/// the cause.
const MAX_AFFINITY_FAILURES: u32 = 5;
/// Status of a task that is waiting for its preferred node.
const WAITING_MESSAGE: &str = "waiting for the previous task to stop: the volumes are on its node";

/// A task's preferred node.
struct Affinity<'d> {
    node_id: &'d Id<Node>,
    /// Whether the previous task is stopping on the node, which will soon free its resources.
    frees_resources_soon: bool,
    /// The running task that the task replaces, copied from its [`Candidate`].
    predecessor: Option<Predecessor<'d>>,
}

/// Schedules tasks on their preferred node, or holds them until it is free, and removes them from
/// `groups`.
pub(crate) fn schedule_with_affinity(
    pass: &Pass<'_>,
    cluster: &mut ClusterView,
    groups: &mut [TaskGroup<'_>],
) -> Vec<Decision> {
    let affinities: Vec<BTreeMap<&Id<Task>, Affinity<'_>>> =
        groups.iter().map(|group| find_affinities(pass, group)).collect();

    let mut pinned = Vec::new();
    for (group, affinities) in groups.iter().zip(&affinities) {
        if affinities.is_empty() {
            continue;
        }

        let tasks = affinities.iter().map(|(task_id, affinity)| Candidate {
            task_id,
            node_id: Some(affinity.node_id),
            predecessor: affinity.predecessor,
        });
        pinned.push(TaskGroup { tasks: tasks.collect(), ..group.clone() });
    }
    if pinned.is_empty() {
        return Vec::new();
    }

    // Disable preemption, because another node may have capacity.
    let priorities = cluster.priorities.take();
    let mut decisions = schedule(cluster, &pinned, pass.now);
    cluster.priorities = priorities;

    // A task that does not fit waits if its previous task is about to free the node. Otherwise its
    // decision is dropped, and it is scheduled like any other task.
    decisions.retain_mut(|decision| {
        let affinity = affinities.iter().find_map(|affinities| affinities.get(&*decision.task_id));
        match &mut decision.outcome {
            Outcome::Assigned(_) | Outcome::StopFirst { .. } => true,
            outcome if affinity.is_some_and(|affinity| affinity.frees_resources_soon) => {
                *outcome = Outcome::Unschedulable(WAITING_MESSAGE.to_owned());
                true
            }
            _ => false,
        }
    });

    let decided: BTreeSet<&Id<Task>> = decisions.iter().map(|d| &*d.task_id).collect();
    for group in groups {
        group.tasks.retain(|task| !decided.contains(task.task_id));
    }
    decisions
}

/// Returns the preferred nodes of the group's tasks, by task ID.
fn find_affinities<'d>(
    pass: &'d Pass<'_>,
    group: &TaskGroup<'d>,
) -> BTreeMap<&'d Id<Task>, Affinity<'d>> {
    let has_volumes = has_writable_volumes(group.spec);
    let wakeable = pass.service(group.service_id).filter(|service| service.is_wakeable());
    if !has_volumes && wakeable.is_none() {
        return BTreeMap::new();
    }

    // Find the task that last had each slot's volumes. Global tasks (slot 0) cannot change nodes.
    let mut latest_by_slot: BTreeMap<Slot, &Task> = BTreeMap::new();
    let prepared = pass.tasks_of_service(group.service_id).filter(|t| was_prepared(t));
    for task in prepared.filter(|t| t.slot != 0) {
        let latest = latest_by_slot.entry(Slot::for_task(task)).or_insert(task);
        if pass.creation_order(task) > pass.creation_order(latest) {
            *latest = task;
        }
    }

    let mut affinities = BTreeMap::new();
    for candidate in &group.tasks {
        let Some(task) = pass.task(candidate.task_id) else { continue };
        if task.node_id().is_some() || task.consecutive_failures >= MAX_AFFINITY_FAILURES {
            continue;
        }

        let predecessor = candidate.predecessor;
        let previous = latest_by_slot.get(&Slot::for_task(task));
        if has_volumes
            && let Some(previous) = previous
            && let Some(node_id) = previous.node_id()
        {
            let frees_resources_soon = is_stopping(pass, previous);
            let affinity = Affinity { node_id, frees_resources_soon, predecessor };
            affinities.insert(candidate.task_id, affinity);
            continue;
        }

        if task.slot == 1
            && let Some(node_id) = node_of_earlier_data(pass, group.spec)
        {
            let affinity = Affinity { node_id, frees_resources_soon: false, predecessor };
            affinities.insert(candidate.task_id, affinity);
            continue;
        }

        // Only the first task after a sleep prefers the recorded node. The slot then has no earlier
        // task, or only one that is being removed.
        let is_first = previous.is_none_or(|task| task.desired_state() == TaskState::Remove);
        if is_first
            && let Some(service) = wakeable
            && let Some(node_id) = service.node_before_sleep(task.slot)
        {
            let affinity = Affinity { node_id, frees_resources_soon: false, predecessor };
            affinities.insert(candidate.task_id, affinity);
        }
    }
    affinities
}

/// Returns the node on which a `per-node` volume of `spec` was managed before it got that label. The
/// first replica keeps that data, also after the service was scaled to zero or removed.
fn node_of_earlier_data<'d>(pass: &'d Pass<'_>, spec: &TaskSpec) -> Option<&'d Id<Node>> {
    let mut per_node = mounts(spec).iter().filter(|mount| writes_to_volume_of_node(mount));
    per_node.find_map(|mount| pass.volume_by_name(&mount.source)?.node_id())
}

/// Returns whether the task was shut down on a healthy node and is not overdue to stop.
fn is_stopping(pass: &Pass<'_>, task: &Task) -> bool {
    task.occupies_node()
        && !task.should_run()
        && NodeCondition::for_task(pass, task) == NodeCondition::Healthy
        && stop_deadline(pass, task) > pass.now
}

/// Returns whether the spec mounts a writable named volume.
pub(crate) fn has_writable_volumes(spec: &TaskSpec) -> bool {
    mounts(spec)
        .iter()
        .any(|m| m.r#type() == mount::Type::Volume && !m.source.is_empty() && !m.read_only)
}
