//! Volume affinity. A task that writes to unmanaged volumes prefers the node of its slot's previous task, because any
//! other node would provide empty volumes. If that node is ineligible, the `scheduler` selects another.
//!
//! The tasks of a service that wakes from zero have no previous task. They prefer the nodes that the autoscaler recorded,
//! which also have the image.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Mount, Task, TaskSpec, TaskState, mount};
use swarm_scheduler::{
    Candidate, ClusterView, Decision, Outcome, Predecessor, TaskGroup, schedule,
};

use crate::pass::Pass;
use crate::slot::node_condition::{NodeCondition, stop_deadline};
use crate::slot::{Slot, mounts, was_prepared};

/// Number of consecutive failures after which affinity is ignored, because the node itself may be the cause.
const MAX_AFFINITY_FAILURES: u32 = 5;
/// Status of a task that is waiting for its preferred node.
const WAITING_MESSAGE: &str = "waiting for the previous task to stop: the volumes are on its node";

/// A task's preferred node.
struct Affinity<'d> {
    node_id: &'d str,
    /// Whether the previous task is stopping on the node, which will soon free its resources.
    frees_resources_soon: bool,
    /// The candidate's predecessor.
    predecessor: Option<Predecessor<'d>>,
}

/// Schedules tasks on their preferred node, or holds them until it is free, and removes them from `groups`.
pub(crate) fn schedule_with_affinity(
    pass: &Pass<'_>,
    cluster: &mut ClusterView,
    groups: &mut [TaskGroup<'_>],
) -> Vec<Decision> {
    let affinities: Vec<BTreeMap<&str, Affinity<'_>>> =
        groups.iter().map(|group| find_affinities(pass, group)).collect();
    let pinned: Vec<TaskGroup<'_>> = groups
        .iter()
        .zip(&affinities)
        .filter(|(_, affinities)| !affinities.is_empty())
        .map(|(group, affinities)| {
            let tasks = affinities.iter();
            let tasks = tasks.map(|(task_id, affinity)| Candidate {
                task_id,
                node_id: Some(affinity.node_id),
                predecessor: affinity.predecessor,
            });
            TaskGroup { tasks: tasks.collect(), ..group.clone() }
        })
        .collect();
    if pinned.is_empty() {
        return Vec::new();
    }
    // Disable preemption, because another node may have capacity.
    let priorities = cluster.priorities.take();
    let mut decisions = schedule(cluster, &pinned, pass.now);
    cluster.priorities = priorities;
    decisions.retain_mut(|decision| {
        let affinity =
            affinities.iter().find_map(|affinities| affinities.get(decision.task_id.as_str()));
        match &mut decision.outcome {
            Outcome::Assigned(_) | Outcome::StopFirst { .. } => true,
            outcome if affinity.is_some_and(|affinity| affinity.frees_resources_soon) => {
                *outcome = Outcome::Unschedulable(WAITING_MESSAGE.to_owned());
                true
            }
            _ => false,
        }
    });
    let decided: BTreeSet<&str> = decisions.iter().map(|d| d.task_id.as_str()).collect();
    for group in groups {
        group.tasks.retain(|task| !decided.contains(task.task_id));
    }
    decisions
}

/// Returns the preferred nodes of the group's tasks, by task ID.
fn find_affinities<'d>(
    pass: &'d Pass<'_>,
    group: &TaskGroup<'d>,
) -> BTreeMap<&'d str, Affinity<'d>> {
    let has_volumes = has_writable_volumes(group.spec);
    let woken = pass.service(group.service_id).filter(|service| service.is_wakeable());
    if !has_volumes && woken.is_none() {
        return BTreeMap::new();
    }
    let mut latest_by_slot: BTreeMap<Slot, &Task> = BTreeMap::new();
    let prepared = pass.tasks_of_service(group.service_id).filter(|t| was_prepared(t));
    for task in prepared.filter(|t| t.slot != 0) {
        let latest = latest_by_slot.entry(Slot::for_task(task)).or_insert(task);
        if pass.creation_order(task) > pass.creation_order(latest) {
            *latest = task;
        }
    }
    let affinity = |task: &Candidate<'d>| {
        let new = pass.task(task.task_id).filter(|t| t.node_id.is_empty())?;
        if new.consecutive_failures >= MAX_AFFINITY_FAILURES {
            return None;
        }
        let predecessor = task.predecessor;
        let old = latest_by_slot.get(&Slot::for_task(new));
        let is_first = old.is_none_or(|old| old.desired_state() == TaskState::Remove);
        let Some(old) = old.filter(|_| has_volumes) else {
            let node_id = woken.filter(|_| is_first)?.node_before_sleep(new.slot)?;
            let affinity = Affinity { node_id, frees_resources_soon: false, predecessor };
            return Some((task.task_id, affinity));
        };
        let is_stopping = old.occupies_node()
            && !old.should_run()
            && NodeCondition::for_task(pass, old) == NodeCondition::Healthy;
        let frees_resources_soon = is_stopping && stop_deadline(pass, old) > pass.now;
        Some((task.task_id, Affinity { node_id: &old.node_id, frees_resources_soon, predecessor }))
    };
    group.tasks.iter().filter_map(affinity).collect()
}

/// Returns whether the spec mounts a writable named volume.
pub(crate) fn has_writable_volumes(spec: &TaskSpec) -> bool {
    let is_writable_volume =
        |m: &Mount| m.r#type() == mount::Type::Volume && !m.source.is_empty() && !m.read_only;
    mounts(spec).iter().any(is_writable_volume)
}
