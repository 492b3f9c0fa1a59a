//! Singleton tasks never run twice, even if their node is unreachable.

use std::time::Duration;

use support::{Cluster, eventually, eventually_within};

#[test]
#[ignore = "needs root"]
fn partitioned_node_stops_singleton_before_replacement_starts() {
    let cluster = Cluster::with_busybox(1, 2);
    cluster.create_idle("db", "--singleton --constraint node.role==worker");
    cluster.wait_running("m1", "db", 1);
    let first = cluster.service_containers("db").remove(0);
    // The task must stop even if the daemon on its node is not running.
    cluster.lab().kill(&first.node).expect("failed to kill daemon");
    cluster.lab_command("cut", &[&first.node]).ok();
    eventually_within(Duration::from_secs(60), "the task is running on the other node", || {
        let old_alive = first.run("true").code == Some(0);
        let running = cluster.running_tasks("m1", "db");
        let replaced = running.iter().any(|(_, node)| *node != first.node);
        assert!(
            !(replaced && old_alive),
            "{} is running concurrently with {running:?}",
            first.task
        );
        if replaced { Ok(()) } else { Err(format!("{running:?}, old task alive: {old_alive}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn singleton_without_restart_attempts_returns_after_a_loss_of_quorum() {
    let cluster = Cluster::with_busybox(1, 1);
    let restart = "--restart-max-attempts 1 --restart-delay 0s";
    cluster.create_idle("db", &format!("--singleton --constraint node.role==worker {restart}"));
    cluster.wait_running("m1", "db", 1);

    // A real crash uses the only attempt.
    let first = cluster.wait_container("db", "w1");
    cluster.run_on_host("w1", &format!("kill -KILL {}", first.pid)).ok();
    cluster.wait_task_state("m1", "db", "Failed");
    cluster.wait_running("m1", "db", 1);

    cluster.lab().kill("m1").expect("failed to kill daemon");
    eventually("the lease expires", || {
        let containers = cluster.service_containers("db");
        if containers.is_empty() { Ok(()) } else { Err(format!("{containers:?}")) }
    });

    cluster.lab().start("m1").expect("failed to start daemon");
    cluster.wait_task_error("m1", "db", "lease expired");
    cluster.wait_running("m1", "db", 1);
}
