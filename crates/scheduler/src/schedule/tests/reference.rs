//! Compares `schedule` with a naive reference implementation that evaluates every node for every
//! task.

use std::sync::Arc;

use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{Node, NodeAvailability, PlacementStrategy, PublishMode, Task, TaskState};

use super::*;
use crate::filter::Requirements;
use crate::preference::label_path;

/// Parameters of a service: index, memory reservation, constraint, spread levels, host port, max
/// replicas per node and task count.
type ServiceParams = (usize, i64, Option<bool>, usize, bool, u64, usize);

const SPREAD_LABELS: [&str; 2] = ["node.labels.zone", "node.labels.rack"];

fn spec(params: &ServiceParams) -> TaskSpec {
    let (_, memory, ssd, levels, _, max_replicas, _) = *params;
    let constraint = |ssd| format!("node.labels.disk {} ssd", if ssd { "==" } else { "!=" });
    let preference = |spread: &&str| PlacementPreference { spread: (*spread).into() };
    let placement = Placement {
        constraints: ssd.map(constraint).into_iter().collect(),
        preferences: SPREAD_LABELS[..levels].iter().map(preference).collect(),
        max_replicas,
        ..Placement::default()
    };
    TaskSpec { placement: Some(placement), ..spec_reserving(memory) }
}

/// Returns the node for the next task of the group.
fn next_node(cluster: &ClusterView, group: &TaskGroup<'_>, now: UnixTime) -> Option<IdBuf<Node>> {
    let requirements = Requirements::new(
        crate::Reservation::new(group.service_id, group.spec, group.ports),
        group.spec,
        &group.network_drivers,
    );
    let preferences = &group.spec.placement.as_ref()?.preferences;
    let path = |id: &Id<Node>| label_path(&cluster.node(id).unwrap().node, preferences);
    let mut eligible: Vec<&Id<Node>> = cluster
        .nodes
        .iter()
        .filter(|(_, info)| requirements.first_failed(info).is_none())
        .map(|(id, _)| &**id)
        .collect();
    for depth in 0..preferences.len() {
        // All eligible nodes share the path so far. Descend into the branch with the fewest tasks.
        let tasks = |id: &&Id<Node>| {
            let branch = &path(id)[..=depth];
            let inside = cluster.nodes.iter().filter(|(other, _)| path(other).starts_with(branch));
            inside.map(|(_, info)| info.active_for_service(group.service_id)).sum::<usize>()
        };
        let best = eligible.iter().min_by_key(|id| (tasks(id), path(id)[depth]))?;
        let value = path(best)[depth];
        eligible.retain(|id| path(id)[depth] == value);
    }
    let binpack =
        cluster.strategy == PlacementStrategy::Binpack && requirements.reservation.memory_bytes > 0;
    // Ties are broken by node ID.
    let rank = |id: &&&Id<Node>| {
        let info = cluster.node(id).unwrap();
        let failures = info.recent_failures(group.service_id, group.spec_version, now);
        let fullness = if binpack { info.resources.utilization_permille() } else { 0 };
        (failures, -fullness, info.active_for_service(group.service_id), info.active_count())
    };
    eligible.iter().min_by_key(rank).map(|id| (*id).to_owned())
}

fn schedule_naive(
    cluster: &mut ClusterView,
    groups: &[TaskGroup<'_>],
    now: UnixTime,
) -> Vec<Option<IdBuf<Node>>> {
    let mut chosen = Vec::new();
    for group in groups {
        let reservation =
            Arc::new(crate::Reservation::new(group.service_id, group.spec, group.ports));
        for task in &group.tasks {
            let node_id = next_node(cluster, group, now);
            if let Some(info) = node_id.as_ref().and_then(|id| cluster.node_mut(id)) {
                info.reserve(task.task_id, &reservation);
            }
            chosen.push(node_id);
        }
    }
    chosen
}

fn any_node() -> impl Strategy<Value = (Option<u8>, u8, bool, i64, bool)> {
    let zone = prop::option::weighted(0.9, 0u8..3);
    (zone, 0u8..2, any::<bool>(), 0i64..40, prop::bool::weighted(0.9))
}

fn build_node(
    number: usize,
    (zone, rack, ssd, memory, active): (Option<u8>, u8, bool, i64, bool),
) -> Node {
    let mut node = node_with_memory(&format!("n{number:02}"), memory);
    let spec = node.spec.get_or_insert_default();
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    labels.extend(zone.map(|zone| ("zone".to_owned(), zone.to_string())));
    labels.insert("rack".into(), rack.to_string());
    labels.insert("disk".into(), if ssd { "ssd" } else { "hdd" }.into());
    if !active {
        spec.set_availability(NodeAvailability::Pause);
    }
    node
}

fn any_service() -> impl Strategy<Value = ServiceParams> {
    let constraint = prop::option::of(any::<bool>());
    (0usize..3, 0i64..6, constraint, 0usize..3, prop::bool::weighted(0.2), 0u64..4, 0usize..12)
}

/// Adds existing tasks, each specified as service index, node index and whether it failed.
fn add_existing_tasks(cluster: &mut ClusterView, tasks: &[(usize, usize, bool)]) {
    for (number, (service, node, failed)) in tasks.iter().enumerate() {
        let state = if *failed { TaskState::Failed } else { TaskState::Running };
        let (service, node) = (format!("s{service}"), format!("n{node:02}"));
        let task = task(&format!("old{number}"), &service, &node, state);
        cluster.put_task(&Task { spec_version: 1, ..task });
    }
}

proptest! {
    #[test]
    fn matches_reference_implementation(
        nodes in prop::collection::vec(any_node(), 1..12),
        old in prop::collection::vec((0usize..3, 0usize..4, any::<bool>()), 0..40),
        services in prop::collection::vec(any_service(), 1..6),
        binpack in any::<bool>(),
    ) {
        let mut optimized =
            cluster(nodes.into_iter().enumerate().map(|(number, n)| build_node(number, n)));
        optimized.strategy =
            if binpack { PlacementStrategy::Binpack } else { PlacementStrategy::Spread };
        add_existing_tasks(&mut optimized, &old);
        let mut naive = optimized.clone();
        let mode = PublishMode::Host.into();
        let port = PortConfig { published: 80, mode, ..PortConfig::default() };
        let specs: Vec<TaskSpec> = services.iter().map(spec).collect();
        let generate_ids = |at: usize, params: &ServiceParams| {
            let ids = (0..params.6).map(|task| format!("new{at}-{task}")).collect::<Vec<_>>();
            (format!("s{}", params.0), ids)
        };
        let names: Vec<_> =
            services.iter().enumerate().map(|(at, params)| generate_ids(at, params)).collect();
        let groups: Vec<TaskGroup<'_>> = services.iter().zip(&specs).zip(&names)
            .map(|((params, spec), (service_id, ids))| TaskGroup {
                service_id: Id::new(service_id),
                spec_version: 1,
                spec,
                ports: if params.4 { std::slice::from_ref(&port) } else { &[] },
                network_drivers: vec![],
                tasks: ids
                    .iter()
                    .map(|task_id| Candidate::new(Id::new(task_id)))
                    .collect(),
            })
            .collect();
        // Use two calls so that the second reuses the cached rankings.
        let (first, second) = groups.split_at(groups.len() / 2);
        let mut actual = schedule(&mut optimized, first, UnixTime::EPOCH + SECOND);
        actual.extend(schedule(&mut optimized, second, UnixTime::EPOCH + SECOND));
        let node = |decision: Decision| match decision.outcome {
            Outcome::Assigned(id) => (decision.task_id, Some(id)),
            _ => (decision.task_id, None),
        };
        let mut actual: Vec<_> = actual.into_iter().map(node).collect();
        let ids = groups.iter().flat_map(|group| &group.tasks).map(|task| task.task_id.to_owned());
        let nodes = schedule_naive(&mut naive, &groups, UnixTime::EPOCH + SECOND);
        let mut expected: Vec<_> = ids.zip(nodes).collect();
        // Unschedulable tasks are reported last, so ignore the order.
        actual.sort();
        expected.sort();
        prop_assert_eq!(actual, expected);
        prop_assert_eq!(optimized, naive);
    }
}
