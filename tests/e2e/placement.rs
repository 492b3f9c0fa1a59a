//! Placement explanations and dry runs. Applying a change must match its dry run.

use std::collections::BTreeSet;

use support::{Cluster, eventually};

#[test]
#[ignore = "needs root"]
fn dry_run_predicts_placement_without_side_effects() {
    let cluster = Cluster::with_busybox(1, 2);
    let create = |extra: &str| {
        let line = format!(
            "swarmctl service create -q --name web --replicas 3 --replicas-max-per-node 1 {extra} \
             busybox sleep 1000"
        );
        cluster.shell("m1", &line).ok()
    };
    let output = create("--dry-run");
    assert!(output.contains("3 tasks would be started. No changes were applied."), "{output}");
    assert_eq!(cluster.shell("m1", "swarmctl service ls -q").ok(), "");
    create("");
    let placed: BTreeSet<String> =
        cluster.tasks("m1", "web").into_iter().map(|t| format!("{} {}", t.name, t.node)).collect();
    for task in &placed {
        let (name, node) = task.split_once(' ').unwrap();
        let line = output.lines().find(|line| line.starts_with(name)).unwrap();
        assert_eq!(line.split_whitespace().nth(2), Some(node), "{output}");
    }
    let what_if = cluster.shell("m1", "swarmctl what-if node-down w1").ok();
    let reason = "no suitable node (max replicas per node limit exceed on 2 nodes; 1 node not \
               available for new tasks)";
    assert!(what_if.contains(reason), "{what_if}");
    assert_eq!(cluster.running_tasks("m1", "web").len(), 3);
    let explanation = cluster.shell("m1", "swarmctl doctor web").stdout;
    assert!(explanation.contains("\n3 tasks running\n"), "{explanation}");
    let limit_message = "No: max replicas per node limit reached (1)";
    assert_eq!(explanation.matches(limit_message).count(), 3, "{explanation}");
    let unknown = cluster.shell("m1", "swarmctl doctor nobody");
    assert_eq!(
        (unknown.code, unknown.stderr.as_str()),
        (Some(1), "error: no such task, service or stack: nobody\n")
    );
}

#[test]
#[ignore = "needs root"]
fn rebalance_moves_tasks_without_losing_capacity() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.shell("m1", "swarmctl node update --availability drain w1").ok();
    cluster.create_idle("web", "--replicas 4");
    cluster.wait_running("m1", "web", 4);
    cluster.shell("m1", "swarmctl node update --availability active w1").ok();
    let output = cluster.shell("m1", "swarmctl rebalance --dry-run").ok();
    assert!(output.ends_with("2 tasks would move. No changes were applied."), "{output}");
    cluster.shell("m1", "swarmctl rebalance").ok();
    eventually("half of the tasks have moved", || {
        let nodes: Vec<String> =
            cluster.running_tasks("m1", "web").into_iter().map(|(_, node)| node).collect();
        assert!(nodes.len() >= 4, "a task is missing: {nodes:?}");
        match nodes.iter().filter(|node| *node == "w1").count() {
            2 if nodes.len() == 4 => Ok(()),
            _ => Err(format!("{nodes:?}")),
        }
    });
    let output = cluster.shell("m1", "swarmctl rebalance").ok();
    assert!(output.starts_with("No move would improve the balance"), "{output}");
    let task_list = cluster.shell("m1", "swarmctl service ps --no-trunc web").ok();
    assert_eq!(
        task_list.matches("rebalanced: 4 tasks of the service are on m1, 0 on w1").count(),
        1,
        "{task_list}"
    );
}
