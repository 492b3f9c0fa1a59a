//! Attributes the problems of services and volumes to the node that they are missing, so that a dead
//! node is one problem.
//!
//! The reference to `node-down` is also added for a node that is only drained or shutting down. It
//! hides nothing then, but tells notifications that the problem may be part of planned maintenance.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::service::slot;
use swarm_api::text::sanitize::truncate_middle;
use swarm_api::{Node, Problem, ProblemReference, Service, Task, TaskState, Volume};
use swarm_problem::node::NODE_DOWN;
use swarm_raft_store::View;

use crate::service::problems::{DEPLOY_FAILED, SERVICE_DEGRADED, UPDATE_PENDING};
use crate::volume::problems::VOLUME_UNAVAILABLE;
use crate::volume::standby::{STANDBY_FAILING, STANDBY_OUTDATED};

/// Maximum length in bytes of the list of affected objects.
const MAX_LIST_LEN: usize = 500;
/// Maximum number of volumes whose remedy, and whose standby state, the node's problem repeats.
const MAX_VOLUMES: usize = 2;

/// The problems that one node explains.
#[derive(Default)]
struct Consequences {
    subjects: BTreeSet<String>,
    /// These say why a volume does not fail over.
    standby_states: Vec<String>,
    remedies: Vec<String>,
}

/// Names the absent nodes as causes, and lists what they affect in their own problems.
pub fn link(view: &View, problems: &mut [Problem]) {
    let mut by_node: BTreeMap<&str, Consequences> = BTreeMap::new();

    for problem in problems.iter_mut() {
        // The check has found a more specific relation, such as a host that has joined again.
        if problem.caused_by.iter().any(|cause| cause.code == NODE_DOWN.code) {
            continue;
        }

        let needed = needed_nodes(view, problem).into_iter();
        let nodes = needed.filter_map(|id| view.get::<Node>(Id::new(id)));
        for node in nodes.filter(|node| !node.is_available()) {
            let cause =
                ProblemReference { code: NODE_DOWN.code.into(), object_id: node.id.clone() };
            problem.caused_by.push(cause);

            let consequences = by_node.entry(&node.id).or_default();
            let subject = problem.subject();
            if problem.code == VOLUME_UNAVAILABLE.code {
                consequences.remedies.push(format!("for {subject}: {}", problem.remedy));
            } else if is_about_standby(&problem.code) {
                consequences.standby_states.push(format!("{subject}: {}", problem.cause));
            }
            consequences.subjects.insert(subject);
        }
    }

    for problem in problems.iter_mut().filter(|problem| problem.code == NODE_DOWN.code) {
        let Some(Consequences { subjects, standby_states, remedies }) =
            by_node.remove(problem.object_id())
        else {
            continue;
        };

        let mut list = Vec::from_iter(subjects).join(", ");
        truncate_middle(&mut list, MAX_LIST_LEN);
        problem.cause += &format!("; this affects {list}");
        for state in standby_states.iter().take(MAX_VOLUMES) {
            problem.cause += &format!("; {state}");
        }
        for remedy in remedies.iter().take(MAX_VOLUMES) {
            problem.remedy += &format!("; {remedy}");
        }
        if remedies.len() > MAX_VOLUMES {
            problem.remedy += "; for the other volumes, run 'swarmctl doctor SERVICE'";
        }
    }
}

fn is_about_standby(code: &str) -> bool {
    [STANDBY_FAILING.code, STANDBY_OUTDATED.code].contains(&code)
}

/// Returns the IDs of the nodes whose absence would explain the problem.
fn needed_nodes<'v>(view: &'v View, problem: &Problem) -> BTreeSet<&'v str> {
    let code = problem.code.as_str();

    if [SERVICE_DEGRADED.code, UPDATE_PENDING.code, DEPLOY_FAILED.code].contains(&code)
        && let Some(service) = view.get::<Service>(Id::new(problem.object_id()))
    {
        let slots = slot::group(view.tasks_by_service(service.id()));
        return slots.values().filter_map(|tasks| last_node_of_vacant_slot(view, tasks)).collect();
    }

    let Some(volume) = view.get::<Volume>(Id::new(problem.object_id())) else {
        return BTreeSet::new();
    };
    let mut nodes = BTreeSet::new();
    if code == VOLUME_UNAVAILABLE.code && volume.conflicts.is_empty() && !volume.is_reverted() {
        nodes.insert(volume.node_id.as_str());
    }
    if is_about_standby(code) {
        nodes.insert(volume.node_id.as_str());
        nodes.extend(volume.standby.as_deref().map(|standby| standby.node_id.as_str()));
    }
    nodes
}

/// Returns the node on which a slot last had a task, unless the slot is serving. A replacement that
/// has reached another node, and fails there, is therefore a separate problem.
fn last_node_of_vacant_slot<'v>(view: &View, tasks: &[&'v Task]) -> Option<&'v str> {
    // The task of a dead node keeps its state for as long as no other node can take it.
    let is_serving = |task: &&Task| {
        let is_lost = view.get::<Node>(Id::new(&task.node_id)).is_some_and(Node::is_down);
        task.should_run() && task.state() == TaskState::Running && !is_lost
    };
    if tasks.iter().any(is_serving) {
        return None;
    }

    let assigned = tasks.iter().copied().filter(|task| !task.node_id.is_empty());
    assigned.max_by_key(|task| task.created_index()).map(|task| task.node_id.as_str())
}

#[cfg(test)]
mod tests {
    use swarm_api::{Meta, NodeState, TaskStatus};
    use swarm_orchestrator::testing::World;
    use swarm_problem::list::root_causes;
    use swarm_problem::{Check, Object, Report};

    use super::*;
    use crate::node::problems::DownNodes;

    fn task(node: &str, state: TaskState, desired: TaskState) -> Task {
        let status = Some(TaskStatus { state: state.into(), ..TaskStatus::default() });
        Task {
            slot: 1,
            node_id: node.into(),
            status,
            desired_state: desired.into(),
            ..Task::default()
        }
    }

    #[test]
    fn dead_node_is_one_problem_with_the_remedy_of_its_volume() {
        let world = World::new(&["a", "b"]);
        world.set_node_state("a", NodeState::NodeDown);
        let service = Service { id: "web".into(), ..Service::default() };
        world.create(service);
        let lost = task("a", TaskState::Running, TaskState::Running);
        world.create(Task { id: "t".into(), service_id: "web".into(), ..lost });
        world.create(Volume { id: "data".into(), node_id: "a".into(), ..Volume::default() });

        let view = world.store.view();
        let object = |kind, id: &str| Object { id: id.into(), ..Object::named(kind, id) };
        let mut report = Report::default();
        DownNodes.check(&view, world.now, &mut report);
        report.add(&SERVICE_DEGRADED, object("service", "web"), "", "change the constraints");
        report.add(&VOLUME_UNAVAILABLE, object("volume", "data"), "", "restore a backup");
        report.add(&STANDBY_FAILING, object("volume", "data"), "no failover", "");
        link(&view, &mut report.problems);

        let [problem] = &root_causes(report.problems)[..] else { panic!("expected one problem") };
        let effects = "; this affects service web, volume data; volume data: no failover";
        assert!(problem.cause.ends_with(effects), "{problem:?}");
        assert!(problem.remedy.ends_with("; for volume data: restore a backup"), "{problem:?}");
    }

    #[test]
    fn slot_needs_only_its_latest_node() {
        let at = |created_index, task: Task| Task {
            meta: Some(Meta { created_index, ..Meta::default() }),
            ..task
        };
        let lost = at(1, task("a", TaskState::Running, TaskState::Shutdown));
        let pending = at(2, task("", TaskState::Pending, TaskState::Running));
        let failed = at(2, task("b", TaskState::Failed, TaskState::Shutdown));
        let serving = at(2, task("b", TaskState::Running, TaskState::Running));

        let view = World::new(&["a", "b"]).store.view();
        assert_eq!(last_node_of_vacant_slot(&view, &[&lost, &pending]), Some("a"));
        assert_eq!(last_node_of_vacant_slot(&view, &[&lost, &failed]), Some("b"));
        assert_eq!(last_node_of_vacant_slot(&view, &[&lost, &serving]), None);
    }
}
