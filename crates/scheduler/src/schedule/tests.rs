use std::collections::BTreeMap;

use proptest::prelude::*;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{
    Endpoint, GenericResource, NodeAvailability, Placement, PlacementPreference, PlacementStrategy,
    Platform, Plugin, PortConfig, PublishMode, Resources, Task, TaskSpec, TaskState,
};

use super::*;
use crate::fixture::*;

mod filters;
mod host_access;
mod reference;

#[test]
fn ranks_by_service_tasks_then_total_tasks() {
    let mut cluster = cluster([node("a"), node("b")]);
    add_running_tasks(&mut cluster, "s1", "b", 3);
    add_running_tasks(&mut cluster, "s2", "a", 5);
    let actual = schedule_tasks(&mut cluster, &TaskSpec::default(), &[], 3);
    assert_eq!(count_per_node(&actual), BTreeMap::from([("a", 3)]));
}

#[test]
fn breaks_ties_by_node_id() {
    let actual = schedule_tasks(&mut cluster([node("b"), node("a")]), &TaskSpec::default(), &[], 3);
    assert_eq!(actual, ["a", "b", "a"]);
}

#[test]
fn spread_balances_branches_before_nodes() {
    let zone = |id, z| labeled_node(id, "az", z);
    let nodes = [zone("a", "1"), zone("b", "2"), zone("c", "2"), zone("d", "2"), zone("e", "2")];
    let preferences = vec![PlacementPreference { spread: "node.labels.az".into() }];
    let spec = spec_with_placement(Placement { preferences, ..Default::default() });
    let actual = schedule_tasks(&mut cluster(nodes), &spec, &[], 8);
    assert_eq!(
        count_per_node(&actual),
        BTreeMap::from([("a", 4), ("b", 1), ("c", 1), ("d", 1), ("e", 1)])
    );
}

#[test]
fn full_branch_overflows_to_other_branches() {
    let mut small = labeled_node("a", "az", "1");
    small.description.as_mut().unwrap().resources =
        Some(Resources { memory_bytes: 10, ..Default::default() });
    let mut large = labeled_node("b", "az", "2");
    large.description.as_mut().unwrap().resources =
        Some(Resources { memory_bytes: 100, ..Default::default() });
    let mut spec = spec_reserving(10);
    let preferences = vec![PlacementPreference { spread: "node.labels.az".into() }];
    spec.placement = Some(Placement { preferences, ..Default::default() });
    let actual = schedule_tasks(&mut cluster([small, large]), &spec, &[], 4);
    assert_eq!(count_per_node(&actual), BTreeMap::from([("a", 1), ("b", 3)]));
}

#[test]
fn skips_node_with_exhausted_reservations() {
    let mut cluster = cluster([node_with_memory("n1", 1_000), node_with_memory("n2", 100_000)]);
    for (id, node_id) in [("x1", "n1"), ("x2", "n2"), ("x3", "n2"), ("x4", "n2")] {
        let existing = Task {
            spec: Some(spec_reserving(500).into()),
            ..task(id, "s1", node_id, TaskState::Running)
        };
        cluster.put_task(&existing);
    }
    let actual = schedule_tasks(&mut cluster, &spec_reserving(500), &[], 2);
    assert_eq!(count_per_node(&actual), BTreeMap::from([("n1", 1), ("n2", 1)]));
}

#[test]
fn lists_failed_filters_most_frequent_first() {
    let mut paused = node_with_memory("p", 1_000);
    paused.spec.as_mut().unwrap().availability = NodeAvailability::Pause.into();
    let nodes = [
        node_with_memory("a", 10),
        node_with_memory("b", 10),
        node_with_memory("c", 1_000),
        paused,
    ];
    let mut spec = spec_reserving(100);
    let constraints = vec!["node.role==manager".to_owned()];
    spec.placement = Some(Placement { constraints, ..Default::default() });
    assert_eq!(
        schedule_tasks(&mut cluster(nodes), &spec, &[], 1),
        [concat!(
            "no suitable node (insufficient resources on 2 nodes; ",
            "1 node not available for new tasks; ",
            "scheduling constraints not satisfied on 1 node)"
        )]
    );
}

#[test]
fn empty_cluster_has_no_suitable_node() {
    let actual = schedule_tasks(&mut ClusterView::default(), &TaskSpec::default(), &[], 1);
    assert_eq!(actual, ["no suitable node"]);
}

#[test]
fn platform_matches_aliases_but_not_unknown_nodes() {
    let with_platform = |id, os: &str, architecture: &str| {
        let mut node = node(id);
        node.description.as_mut().unwrap().platform =
            Some(Platform { os: os.into(), architecture: architecture.into() });
        node
    };
    let nodes = [
        with_platform("n1", "linux", "x86_64"),
        with_platform("n2", "windows", "amd64"),
        node("n3"),
    ];
    let platforms = vec![Platform { os: "linux".into(), architecture: "amd64".into() }];
    let spec = spec_with_placement(Placement { platforms, ..Default::default() });
    assert_eq!(schedule_tasks(&mut cluster(nodes), &spec, &[], 2), ["n1", "n1"]);
}

#[test]
fn host_port_is_reserved_until_task_terminates() {
    let port = PortConfig {
        target: 80,
        published: 8080,
        mode: PublishMode::Host.into(),
        ..Default::default()
    };
    let mut cluster = cluster([node("a")]);
    let mut old = task("old", "s1", "a", TaskState::Running);
    old.desired_state = TaskState::Shutdown.into();
    old.endpoint = Some(Endpoint { ports: vec![port.clone()], ..Default::default() });
    cluster.put_task(&old);
    let ports = [port];
    let reason = "no suitable node (host-mode port already in use on 1 node)";
    assert_eq!(schedule_tasks(&mut cluster, &TaskSpec::default(), &ports, 1), [reason]);
    old.status.as_mut().unwrap().state = TaskState::Shutdown.into();
    cluster.put_task(&old);
    assert_eq!(schedule_tasks(&mut cluster, &TaskSpec::default(), &ports, 2), ["a", reason]);
}

#[test]
fn enforces_max_replicas_per_node() {
    let spec = spec_with_placement(Placement { max_replicas: 1, ..Default::default() });
    let actual = schedule_tasks(&mut cluster([node("a"), node("b")]), &spec, &[], 3);
    let reason = "no suitable node (max replicas per node limit exceed on 2 nodes)";
    assert_eq!(actual, ["a", "b", reason]);
}

#[test]
fn node_with_recent_failures_ranks_last() {
    let mut cluster = cluster([node("a"), node("b")]);
    add_running_tasks(&mut cluster, "s1", "b", 3);
    for i in 0..5 {
        let mut failed = task(&format!("f{i}"), "s1", "a", TaskState::Failed);
        failed.spec_version = 1;
        failed.status.as_mut().unwrap().timestamp = Some((UnixTime::EPOCH + SECOND).into());
        cluster.put_task(&failed);
    }
    let mut later = cluster.clone();
    assert_eq!(schedule_tasks(&mut cluster, &TaskSpec::default(), &[], 1), ["b"]);
    let tasks = vec![Candidate::new(Id::new("t"))];
    let spec = TaskSpec::default();
    let group = TaskGroup {
        service_id: Id::new("s1"),
        spec_version: 1,
        spec: &spec,
        ports: &[],
        network_drivers: vec![],
        tasks,
    };
    let decision = schedule(&mut later, &[group], UnixTime::EPOCH + 400 * SECOND).remove(0);
    assert_eq!(decision.outcome, Outcome::Assigned(IdBuf::new("a")));
}

#[test]
fn preassigned_node_is_only_validated() {
    let mut cluster = cluster([node_with_memory("a", 10), node_with_memory("b", 100)]);
    let spec = spec_reserving(50);
    let tasks = ["a", "b", "gone"]
        .map(|n| Candidate { task_id: Id::new(n), node_id: Some(Id::new(n)), predecessor: None })
        .to_vec();
    let group = TaskGroup {
        service_id: Id::new("s1"),
        spec_version: 1,
        spec: &spec,
        ports: &[],
        network_drivers: vec![],
        tasks,
    };
    let actual: Vec<_> =
        schedule(&mut cluster, &[group], UnixTime::EPOCH).into_iter().map(|d| d.outcome).collect();
    assert_eq!(
        actual,
        [
            Outcome::Unschedulable("no suitable node (insufficient resources on 1 node)".into()),
            Outcome::Assigned(IdBuf::new("b")),
            Outcome::Unschedulable("no suitable node (assigned node no longer exists)".into()),
        ]
    );
}

#[test]
fn put_task_is_idempotent_and_removal_frees_resources() {
    let mut cluster = cluster([node_with_memory("a", 50)]);
    let existing =
        Task { spec: Some(spec_reserving(50).into()), ..task("t", "s1", "a", TaskState::Running) };
    cluster.put_task(&existing);
    cluster.put_task(&existing);
    assert_eq!(cluster.node(Id::new("a")).unwrap().active_for_service(Id::new("s1")), 1);
    cluster.release_task(Id::new("a"), Id::new("t"));
    assert_eq!(cluster.node(Id::new("a")).unwrap().active_count(), 0);
    assert_eq!(schedule_tasks(&mut cluster, &spec_reserving(50), &[], 1), ["a"]);
}

#[test]
fn named_resources_are_assigned_exclusively() {
    let mut node = node("a");
    let gpus = GenericResource {
        kind: "gpu".into(),
        names: vec!["A".into(), "B".into(), "C".into()],
        count: 0,
    };
    let disks = GenericResource { kind: "ssd".into(), names: vec![], count: 4 };
    node.description.as_mut().unwrap().resources =
        Some(Resources { generic: vec![gpus, disks], ..Default::default() });
    let requesting = |gpus: i64| {
        let mut spec = spec_reserving(0);
        let reserved = spec.resources.as_mut().unwrap().reservations.as_mut().unwrap();
        let request =
            |kind: &str, count| GenericResource { kind: kind.into(), count, names: vec![] };
        reserved.generic = vec![request("gpu", gpus), request("ssd", 1)];
        spec
    };
    let mut cluster = cluster([node]);
    let mut existing =
        Task { spec: Some(requesting(1).into()), ..task("old", "s2", "a", TaskState::Running) };
    existing.assigned_generic_resources =
        vec![GenericResource { kind: "gpu".into(), names: vec!["B".into()], count: 0 }];
    cluster.put_task(&existing);
    let reason = "no suitable node (insufficient resources on 1 node)";
    assert_eq!(schedule_tasks(&mut cluster, &requesting(2), &[], 2), ["a", reason]);
    let assigned = cluster.assigned_generic_resources(Id::new("a"), Id::new("new0"));
    let claims: Vec<_> = assigned.iter().map(|c| (c.names.join(","), c.count)).collect();
    assert_eq!(claims, [("A,C".to_owned(), 0), (String::new(), 1)]);
}

#[test]
fn binpack_applies_only_to_tasks_with_reservations() {
    let mut cluster = cluster([
        node_with_memory("a", 100),
        node_with_memory("b", 100),
        node_with_memory("c", 100),
    ]);
    cluster.strategy = PlacementStrategy::Binpack;
    let existing =
        Task { spec: Some(spec_reserving(50).into()), ..task("x", "s2", "b", TaskState::Running) };
    cluster.put_task(&existing);
    assert_eq!(schedule_tasks(&mut cluster, &spec_reserving(25), &[], 4), ["b", "b", "a", "a"]);
    let actual = schedule_tasks(&mut cluster, &TaskSpec::default(), &[], 3);
    assert_eq!(actual[..2], ["c", "c"]);
}

#[test]
fn skips_node_without_required_driver() {
    let with_drivers = |id: &str, names: &[&str]| {
        let plugin = |name: &&str| Plugin { kind: "Network".into(), name: (*name).into() };
        let mut node = node(id);
        let engine = node.description.as_mut().unwrap().engine.get_or_insert_default();
        engine.plugins = names.iter().map(plugin).collect();
        node
    };
    let nodes =
        [with_drivers("a", &["overlay"]), with_drivers("b", &["overlay", "macvlan:latest"])];
    let mut cluster = cluster(nodes);
    let spec = TaskSpec::default();
    let mut schedule_with_driver = |driver: &'static str| {
        let tasks = vec![Candidate::new(Id::new(driver))];
        let network_drivers = vec![driver];
        let group = TaskGroup {
            service_id: Id::new("s"),
            spec_version: 1,
            spec: &spec,
            ports: &[],
            network_drivers,
            tasks,
        };
        schedule(&mut cluster, &[group], UnixTime::EPOCH).remove(0).outcome
    };
    assert_eq!(schedule_with_driver("macvlan"), Outcome::Assigned(IdBuf::new("b")));
    assert_eq!(schedule_with_driver("overlay"), Outcome::Assigned(IdBuf::new("a")));
    let reason = "no suitable node (missing plugin on 2 nodes)";
    assert_eq!(schedule_with_driver("ipvlan"), Outcome::Unschedulable(reason.into()));
}

proptest! {
    #[test]
    fn fills_available_capacity_without_overcommit(
        sizes in prop::collection::vec(0i64..20, 1..8),
        reservation in 1i64..7,
        replicas in 0usize..40,
    ) {
        let nodes = sizes.iter().enumerate().map(|(i, s)| node_with_memory(&format!("n{i}"), *s));
        let spec = spec_reserving(reservation);
        let actual = schedule_tasks(&mut cluster(nodes), &spec, &[], replicas);
        let counts = count_per_node(&actual);
        let capacity: i64 = sizes.iter().map(|s| s / reservation).sum();
        let mut placed = 0;
        for (i, size) in sizes.iter().enumerate() {
            let assigned = counts.get(format!("n{i}").as_str()).copied().unwrap_or(0);
            prop_assert!(assigned as i64 * reservation <= *size);
            placed += assigned;
        }
        prop_assert_eq!(placed as i64, capacity.min(replicas as i64));
    }
}
