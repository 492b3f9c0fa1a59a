//! Singleton tasks never run twice, even if their node is unreachable.

use std::time::Duration;

use support::{Cluster, eventually_within};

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
