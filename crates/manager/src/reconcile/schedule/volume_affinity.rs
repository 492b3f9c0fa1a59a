//! Tasks that write to volumes go back to the node where the last task of their slot was, if it takes them: the volumes are
//! there, and any other node would give them empty ones. Where they go otherwise, `scheduler` says.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Mount, Task, TaskSpec, TaskState, mount};
use swarm_scheduler::{Candidate, ClusterView, Decision, Group, Outcome, Predecessor, schedule};

use crate::reconcile::pass::Pass;
use crate::reconcile::slot::node_condition::{NodeCondition, stop_deadline};
use crate::reconcile::slot::{Slot, mounts};

/// A task that crashed so often in a row tries another node: this one may be what ails it.
const MAX_AFFINITY_FAILURES: u32 = 5;
/// Why a task does not go elsewhere yet.
const WAITING_MESSAGE: &str = "waits for the task before it to stop: the volumes are on its node";

/// Where a task is to return to.
struct Affinity<'d> {
    node_id: &'d str,
    /// The task before it is stopping there: what is taken now may be free soon.
    is_releasing: bool,
    /// The predecessor that the candidate has.
    predecessor: Option<Predecessor<'d>>,
}

/// Decides about those that go home, now or soon, and takes them out of their groups.
pub(crate) fn schedule_with_affinity(
    pass: &Pass<'_>,
    cluster: &mut ClusterView,
    groups: &mut [Group<'_>],
) -> Vec<Decision> {
    let affinities: Vec<BTreeMap<&str, Affinity<'_>>> =
        groups.iter().map(|group| find_affinities(pass, group)).collect();
    let pinned: Vec<Group<'_>> = groups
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
            Group { tasks: tasks.collect(), ..group.clone() }
        })
        .collect();
    if pinned.is_empty() {
        return Vec::new();
    }
    // Nobody is displaced for it: there may be room elsewhere.
    let priorities = cluster.priorities.take();
    let mut decisions = schedule(cluster, &pinned, pass.now);
    cluster.priorities = priorities;
    decisions.retain_mut(|decision| {
        let affinity =
            affinities.iter().find_map(|affinities| affinities.get(decision.task_id.as_str()));
        match &mut decision.outcome {
            Outcome::Node(_) | Outcome::StopFirst { .. } => true,
            outcome if affinity.is_some_and(|affinity| affinity.is_releasing) => {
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

/// The homes of those tasks of the group that have one.
fn find_affinities<'d>(pass: &'d Pass<'_>, group: &Group<'d>) -> BTreeMap<&'d str, Affinity<'d>> {
    if !has_writable_volumes(group.spec) {
        return BTreeMap::new();
    }
    let mut last: BTreeMap<Slot, &Task> = BTreeMap::new();
    let prepared = pass.tasks_of_service(group.service_id).filter(|t| was_prepared(t));
    for task in prepared.filter(|t| t.slot != 0) {
        let latest = last.entry(Slot::for_task(task)).or_insert(task);
        if pass.age_rank(task) > pass.age_rank(latest) {
            *latest = task;
        }
    }
    let affinity = |task: &Candidate<'d>| {
        let new = pass.task(task.task_id).filter(|t| t.node_id.is_empty())?;
        let old = last
            .get(&Slot::for_task(new))
            .filter(|_| new.consecutive_failures < MAX_AFFINITY_FAILURES)?;
        let is_stopping = old.is_on_node()
            && !old.should_run()
            && NodeCondition::for_task(pass, old) == NodeCondition::Healthy;
        let is_releasing = is_stopping && stop_deadline(pass, old) > pass.now;
        let predecessor = task.predecessor;
        Some((task.task_id, Affinity { node_id: &old.node_id, is_releasing, predecessor }))
    };
    group.tasks.iter().filter_map(affinity).collect()
}

/// Whether a task leaves something for the next one of its slot.
pub(crate) fn has_writable_volumes(spec: &TaskSpec) -> bool {
    let is_writable_volume =
        |m: &Mount| m.r#type() == mount::Type::Volume && !m.source.is_empty() && !m.read_only;
    mounts(spec).iter().any(is_writable_volume)
}

/// Its volumes were made.
fn was_prepared(task: &Task) -> bool {
    !task.node_id.is_empty()
        && task.state() >= TaskState::Ready
        && !matches!(task.state(), TaskState::Rejected | TaskState::Orphaned)
}
