use std::collections::HashMap;

use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{Task, TaskState};

use crate::fixture::*;
use crate::{Candidate, ClusterView, Outcome, Preemption, TaskGroup, schedule};

/// Enables preemption for services `low` (priority -1), `mid` (0) and `high` (5).
fn with_priorities(mut cluster: ClusterView) -> ClusterView {
    cluster.priorities = Some(HashMap::from([(IdBuf::new("low"), -1), (IdBuf::new("high"), 5)]));
    cluster
}

fn add_task(cluster: &mut ClusterView, id: &str, service: &str, node: &str, memory: i64) {
    let spec = Some(spec_reserving(memory).into());
    cluster.put_task(&Task { spec, ..task(id, service, node, TaskState::Running) });
}

fn schedule_one(cluster: &mut ClusterView, id: &str, service: &str, memory: i64) -> Outcome {
    let spec = spec_reserving(memory);
    let tasks = vec![Candidate::new(Id::new(id))];
    let network_drivers = Vec::new();
    let group = TaskGroup {
        service_id: Id::new(service),
        spec_version: 1,
        spec: &spec,
        ports: &[],
        network_drivers,
        tasks,
    };
    schedule(cluster, &[group], UnixTime::EPOCH).remove(0).outcome
}

fn preempts(node: &str, displaced: &[&str]) -> Outcome {
    let victims = displaced.iter().map(|id| IdBuf::new(*id)).collect();
    Outcome::Preempt(Preemption { node_id: IdBuf::new(node), victims })
}

#[test]
fn preempts_fewest_lowest_priority_tasks() {
    let mut cluster =
        with_priorities(cluster([node_with_memory("a", 100), node_with_memory("b", 100)]));
    add_task(&mut cluster, "m1", "mid", "a", 90);
    add_task(&mut cluster, "l1", "low", "b", 30);
    add_task(&mut cluster, "l2", "low", "b", 60);
    assert!(matches!(schedule_one(&mut cluster, "x", "low", 50), Outcome::Unschedulable(_)));
    assert_eq!(schedule_one(&mut cluster, "h1", "high", 50), preempts("b", &["l2"]));
    // The freed resources are reserved for the preempting task and unavailable to later tasks.
    assert!(matches!(schedule_one(&mut cluster, "l3", "low", 30), Outcome::Unschedulable(_)));
    assert_eq!(schedule_one(&mut cluster, "h2", "high", 50), preempts("b", &["l1"]));
    assert_eq!(schedule_one(&mut cluster, "h3", "high", 50), preempts("a", &["m1"]));
}

#[test]
fn stopping_tasks_avoid_preemption() {
    let mut cluster =
        with_priorities(cluster([node_with_memory("a", 100), node_with_memory("b", 100)]));
    add_task(&mut cluster, "l1", "low", "a", 90);
    let mut stopping = task("l2", "low", "b", TaskState::Running);
    stopping.spec = Some(spec_reserving(90).into());
    stopping.desired_state = TaskState::Shutdown.into();
    cluster.put_task(&stopping);
    assert_eq!(schedule_one(&mut cluster, "h1", "high", 50), preempts("b", &[]));
}

#[test]
fn preemption_is_disabled_without_priorities() {
    let mut cluster = cluster([node_with_memory("a", 100)]);
    add_task(&mut cluster, "l1", "low", "a", 90);
    assert!(matches!(schedule_one(&mut cluster, "h1", "high", 50), Outcome::Unschedulable(_)));
}
