//! Test fixtures for building small clusters.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{
    Annotations, Node, NodeDescription, NodeSpec, NodeState, NodeStatus, Placement, PortConfig,
    ResourceRequirements, Resources, Task, TaskSpec, TaskState, TaskStatus,
};

use crate::{Candidate, ClusterView, Decision, Outcome, TaskGroup, schedule};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn node(id: &str) -> Node {
    Node {
        id: id.into(),
        spec: Some(NodeSpec::default()),
        description: Some(NodeDescription { hostname: id.into(), ..Default::default() }),
        status: Some(NodeStatus { state: NodeState::NodeReady.into(), ..Default::default() }),
        ..Node::default()
    }
}

pub(crate) fn labeled_node(id: &str, key: &str, value: &str) -> Node {
    let labels = BTreeMap::from([(key.to_owned(), value.to_owned())]);
    let annotations = Some(Annotations { name: String::new(), labels });
    Node { spec: Some(NodeSpec { annotations, ..Default::default() }), ..node(id) }
}

pub(crate) fn node_with_memory(id: &str, memory_bytes: i64) -> Node {
    let mut node = node(id);
    node.description.as_mut().unwrap().resources =
        Some(Resources { memory_bytes, ..Default::default() });
    node
}

pub(crate) fn task(id: &str, service: &str, node: &str, state: TaskState) -> Task {
    Task {
        id: id.into(),
        service_id: service.into(),
        node_id: node.into(),
        status: Some(TaskStatus { state: state.into(), ..Default::default() }),
        desired_state: TaskState::Running.into(),
        spec: Some(TaskSpec::default().into()),
        ..Task::default()
    }
}

pub(crate) fn cluster(nodes: impl IntoIterator<Item = Node>) -> ClusterView {
    let mut cluster = ClusterView::default();
    for node in nodes {
        cluster.put_node(node);
    }
    cluster
}

pub(crate) fn spec_reserving(memory_bytes: i64) -> TaskSpec {
    let reservations = Some(Resources { memory_bytes, ..Default::default() });
    let resources = Some(ResourceRequirements { reservations, ..Default::default() });
    TaskSpec { resources, ..Default::default() }
}

pub(crate) fn spec_with_placement(placement: Placement) -> TaskSpec {
    TaskSpec { placement: Some(placement), ..Default::default() }
}

/// Schedules `n` tasks and returns the node ID or the failure reason for each.
pub(crate) fn schedule_tasks(
    cluster: &mut ClusterView,
    spec: &TaskSpec,
    ports: &[PortConfig],
    n: usize,
) -> Vec<String> {
    let ids: Vec<String> = (0..n).map(|i| format!("new{i}")).collect();
    let tasks = ids.iter().map(|id| Candidate::new(Id::new(id))).collect();
    let group = TaskGroup {
        service_id: Id::new("s1"),
        spec_version: 1,
        spec,
        ports,
        network_drivers: vec![],
        tasks,
    };

    let describe = |d: Decision| match d.outcome {
        Outcome::Assigned(id) => id.into(),
        Outcome::Unschedulable(reason) => reason,
        Outcome::StopFirst { node_id, .. } => {
            panic!("unexpected stop-first outcome on {node_id} for a task without a predecessor")
        }
        Outcome::Preempt(preemption) => panic!("unexpected preemption: {preemption:?}"),
    };
    schedule(cluster, &[group], UnixTime::EPOCH + 10 * SECOND).into_iter().map(describe).collect()
}

pub(crate) fn count_per_node(placed: &[String]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for node_id in placed {
        *counts.entry(node_id.as_str()).or_default() += 1;
    }
    counts
}

pub(crate) fn add_running_tasks(cluster: &mut ClusterView, service: &str, node: &str, n: usize) {
    for i in 0..n {
        cluster.put_task(&task(&format!("{service}{node}{i}"), service, node, TaskState::Running));
    }
}
