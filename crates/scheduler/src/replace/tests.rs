use proptest::prelude::*;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{
    GenericResource, Placement, PortConfig, PublishMode, Resources, Task, TaskSpec, TaskState,
};

use super::*;
use crate::fixture::*;
use crate::{TaskGroup, schedule};

/// Schedules a replacement for task `old`, which runs on `node`.
fn replace_task(
    cluster: &mut ClusterView,
    (spec, ports): (&TaskSpec, &[PortConfig]),
    (old, node): (&str, &str),
    may_overlap: bool,
) -> Outcome {
    let predecessor =
        Some(Predecessor { task_id: Id::new(old), node_id: Id::new(node), may_overlap });
    let tasks = vec![Candidate { task_id: Id::new("new"), node_id: None, predecessor }];
    let group = TaskGroup {
        service_id: Id::new("s1"),
        spec_version: 2,
        spec,
        ports,
        network_drivers: vec![],
        tasks,
    };
    schedule(cluster, &[group], UnixTime::EPOCH + SECOND).remove(0).outcome
}

fn running_task(id: &str, node: &str, spec: &TaskSpec) -> Task {
    Task { spec: Some(spec.clone().into()), ..task(id, "s1", node, TaskState::Running) }
}

#[test]
fn overlaps_predecessor_if_requested_and_fits() {
    let spec = spec_reserving(600);
    for (memory, may_overlap, expected) in [
        (2000, true, Outcome::Assigned(IdBuf::new("a"))),
        (2000, false, Outcome::StopFirst { node_id: IdBuf::new("a"), reason: String::new() }),
        (
            1000,
            true,
            Outcome::StopFirst {
                node_id: IdBuf::new("a"),
                reason: "insufficient resources on 1 node".into(),
            },
        ),
    ] {
        let mut cluster = cluster([node_with_memory("a", memory)]);
        cluster.put_task(&running_task("old", "a", &spec));
        assert_eq!(replace_task(&mut cluster, (&spec, &[]), ("old", "a"), may_overlap), expected);
    }
}

#[test]
fn stop_first_reuses_predecessor_resources() {
    let one_per_node = spec_with_placement(Placement { max_replicas: 1, ..Default::default() });
    let port = PortConfig {
        target: 80,
        published: 80,
        mode: PublishMode::Host.into(),
        ..Default::default()
    };
    for (spec, ports) in
        [(one_per_node, vec![]), (TaskSpec::default(), vec![port]), (spec_reserving(600), vec![])]
    {
        let mut cluster = cluster([node_with_memory("a", 1000), node_with_memory("b", 1000)]);
        for (id, node) in [("old", "a"), ("other", "b")] {
            let endpoint = Some(swarm_api::Endpoint { ports: ports.clone(), ..Default::default() });
            cluster.put_task(&Task { endpoint, ..running_task(id, node, &spec) });
        }
        let Outcome::StopFirst { node_id, reason } =
            replace_task(&mut cluster, (&spec, &ports), ("old", "a"), true)
        else {
            panic!("expected a stop-first outcome");
        };
        assert_eq!(node_id.as_str(), "a", "only the predecessor's resources should be reusable");
        assert!(reason.ends_with("on 2 nodes"), "{reason}");
    }
}

#[test]
fn oversized_replacement_is_unschedulable() {
    let mut cluster = cluster([node_with_memory("a", 1000)]);
    cluster.put_task(&running_task("old", "a", &spec_reserving(600)));
    let outcome = replace_task(&mut cluster, (&spec_reserving(1200), &[]), ("old", "a"), true);
    let reason = "no suitable node (insufficient resources on 1 node)";
    assert_eq!(outcome, Outcome::Unschedulable(reason.into()));
}

#[test]
fn shared_named_resource_is_freed_after_both_tasks() {
    let gpus = |names: &[&str]| GenericResource {
        kind: "gpu".into(),
        names: names.iter().map(|n| (*n).to_owned()).collect(),
        count: 0,
    };
    let mut node = node("a");
    node.description.as_mut().unwrap().resources =
        Some(Resources { generic: vec![gpus(&["g0"])], ..Default::default() });
    let mut cluster = cluster([node]);
    let mut spec = spec_reserving(0);
    let one = GenericResource { kind: "gpu".into(), count: 1, ..Default::default() };
    spec.resources.as_mut().unwrap().reservations.as_mut().unwrap().generic = vec![one];
    let old =
        Task { assigned_generic_resources: vec![gpus(&["g0"])], ..running_task("old", "a", &spec) };
    cluster.put_task(&old);
    let outcome = replace_task(&mut cluster, (&spec, &[]), ("old", "a"), false);
    assert!(matches!(outcome, Outcome::StopFirst { .. }), "{outcome:?}");
    assert_eq!(cluster.assigned_generic_resources(Id::new("a"), Id::new("new")), [gpus(&["g0"])]);
    cluster.release_task(Id::new("a"), Id::new("old"));
    assert_eq!(schedule_tasks(&mut cluster, &spec, &[], 1).len(), 1);
    assert!(
        schedule_tasks(&mut cluster, &spec, &[], 1)[0].starts_with("no suitable node"),
        "GPU should still be reserved"
    );
    cluster.release_task(Id::new("a"), Id::new("new"));
    assert_eq!(schedule_tasks(&mut cluster, &spec, &[], 1), ["a"]);
}

proptest! {
    /// Incrementally updated rankings must produce the same result as rebuilt rankings.
    #[test]
    fn replacement_preserves_predecessor_and_matches_uncached_result(
        tasks in prop::collection::vec((0usize..4, any::<bool>()), 1..12),
    ) {
        let names = ["a", "b", "c", "d"];
        let spec = spec_reserving(100);
        let mut cached = cluster(names.map(|name| node_with_memory(name, 500)));
        for (i, (node, _)) in tasks.iter().enumerate() {
            cached.put_task(&running_task(&format!("t{i}"), names[*node], &spec));
        }
        for (i, (node, may_overlap)) in tasks.iter().enumerate() {
            let mut uncached = cached.clone();
            uncached.rankings.invalidate();
            let old = (format!("t{i}"), names[*node]);
            let old = (old.0.as_str(), old.1);
            let outcome = replace_task(&mut cached, (&spec, &[]), old, *may_overlap);
            let expected = replace_task(&mut uncached, (&spec, &[]), old, *may_overlap);
            prop_assert_eq!(&outcome, &expected);
            prop_assert_eq!(&cached, &uncached);
            prop_assert!(cached.node(Id::new(old.1)).unwrap().tasks.contains_key(Id::new(old.0)));
        }
    }
}
