use proptest::prelude::*;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Placement, PlacementPreference, TaskSpec};

use super::*;
use crate::Candidate;
use crate::fixture::*;

/// Service, node and task count.
type Assignment<'a> = (&'a str, &'a str, usize);

fn run_rebalance(
    cluster: &mut ClusterView,
    spec: &TaskSpec,
    layout: &[Assignment<'_>],
    limits: RebalanceLimits,
) -> Vec<Move> {
    let tasks = layout.iter().flat_map(|(service, node, count)| {
        (0..*count).map(move |i| (*service, *node, format!("{service}{node}{i}")))
    });
    let all: Vec<(&str, &str, String)> = tasks.collect();
    let mut names: Vec<&str> = all.iter().map(|(service, ..)| *service).collect();
    names.sort_unstable();
    names.dedup();
    let group = |service_id| TaskGroup {
        service_id: Id::new(service_id),
        spec_version: 1,
        spec,
        ports: &[],
        network_drivers: vec![],
        tasks: all
            .iter()
            .filter(|(service, ..)| *service == service_id)
            .map(|(_, node, id)| Candidate {
                task_id: Id::new(id),
                node_id: Some(Id::new(node)),
                predecessor: None,
            })
            .collect(),
    };
    let groups: Vec<TaskGroup<'_>> = names.into_iter().map(group).collect();
    rebalance(cluster, &groups, UnixTime::EPOCH, limits)
}

fn rebalance_limits(max_moves: usize, min_task_difference: usize) -> RebalanceLimits {
    RebalanceLimits { max_moves, min_task_difference }
}

fn cluster_with_tasks(nodes: &[&str], layout: &[Assignment<'_>]) -> ClusterView {
    let mut cluster = cluster(nodes.iter().map(|id| node(id)));
    layout.iter().for_each(|(service, node, n)| add_running_tasks(&mut cluster, service, node, *n));
    cluster
}

#[test]
fn moves_tasks_to_new_node() {
    let layout = [("s1", "a", 3), ("s1", "b", 2)];
    let result = run_rebalance(
        &mut cluster_with_tasks(&["a", "b", "c"], &layout),
        &TaskSpec::default(),
        &layout,
        rebalance_limits(10, 2),
    );
    let actual: Vec<_> =
        result.iter().map(|m| (m.from.as_str(), m.to.as_str(), m.task_counts)).collect();
    assert_eq!(actual, [("a", "c", (3, 0))]);
    assert_eq!(result[0].imbalance, Imbalance::ServiceTasks);
}

#[test]
fn ignores_imbalance_below_threshold() {
    let layout = [("s1", "a", 1), ("s2", "a", 1), ("s3", "a", 1)];
    let spec = TaskSpec::default();
    let all = |slack| {
        run_rebalance(
            &mut cluster_with_tasks(&["a", "b"], &layout),
            &spec,
            &layout,
            rebalance_limits(10, slack),
        )
    };
    assert_eq!(all(2).len(), 1);
    assert_eq!(all(4).len(), 0);
    assert_eq!(all(2)[0].imbalance, Imbalance::TotalTasks);
}

#[test]
fn branch_balance_takes_precedence_over_node_balance() {
    let zones = [("a", "1"), ("b", "1"), ("c", "2")];
    let layout = [("s1", "a", 2), ("s1", "c", 2)];
    let mut cluster = cluster(zones.iter().map(|(id, zone)| labeled_node(id, "az", zone)));
    layout.iter().for_each(|(service, node, n)| add_running_tasks(&mut cluster, service, node, *n));
    let preferences = vec![PlacementPreference { spread: "node.labels.az".into() }];
    let spec = spec_with_placement(Placement { preferences, ..Default::default() });
    let result = run_rebalance(&mut cluster, &spec, &layout, rebalance_limits(10, 2));
    let actual: Vec<_> = result.iter().map(|m| (m.from.as_str(), m.to.as_str())).collect();
    assert_eq!(actual, [("a", "b")]);
}

proptest! {
    #[test]
    fn rebalancing_converges_to_even_services(
        counts in prop::collection::vec((0usize..7, 0usize..7, 0usize..7), 1..4),
    ) {
        let names: Vec<String> = (0..counts.len()).map(|i| format!("s{i}")).collect();
        let mut layout: Vec<Assignment<'_>> = Vec::new();
        for (name, (a, b, c)) in names.iter().zip(&counts) {
            layout.extend([(name.as_str(), "a", *a), (name, "b", *b), (name, "c", *c)]);
        }
        let mut rounds = 0;
        loop {
            let mut cluster = cluster_with_tasks(&["a", "b", "c"], &layout);
            let limits = rebalance_limits(1, 2);
            let result = run_rebalance(&mut cluster, &TaskSpec::default(), &layout, limits);
            let Some(task_move) = result.first() else { break };
            rounds += 1;
            prop_assert!(rounds < 200, "rebalancing should terminate");
            for (name, node, n) in &mut layout {
                if task_move.task_id.starts_with(*name) {
                    *n += usize::from(*node == task_move.to.as_str());
                    *n -= usize::from(*node == task_move.from.as_str());
                }
            }
        }
        for name in &names {
            let entries = layout.iter().filter(|(service, ..)| service == name);
            let per_node: Vec<usize> = entries.map(|entry| entry.2).collect();
            let spread = per_node.iter().max().unwrap() - per_node.iter().min().unwrap();
            prop_assert!(spread <= 1, "{layout:?}");
        }
    }
}
