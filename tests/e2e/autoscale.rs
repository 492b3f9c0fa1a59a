//! Autoscaling of services based on load.

use std::time::Duration;

use support::{Cluster, eventually_within};

#[test]
fn busy_service_scales_up_and_records_reason() {
    let cluster = Cluster::with_busybox(1, 0);
    // Each task is limited to 0.1 CPU and saturates that limit.
    let line = "swarmctl service create -d --name busy --stop-signal KILL --limit-cpu 0.1 \
                --autoscale min=1,max=2,cpu=50%,cooldown=1s busybox sh -c 'while :; do :; done'";
    cluster.shell("m1", line).ok();
    eventually_within(Duration::from_secs(60), "a second task is running", || {
        let running = cluster.running_tasks("m1", "busy");
        if running.len() == 2 { Ok(()) } else { Err(format!("{running:?}")) }
    });
    let inspect = "swarmctl service inspect --pretty busy";
    let output = cluster.shell("m1", inspect).ok();
    assert!(output.contains("1 -> 2 at "), "{output}");
    assert!(output.contains("target 50%"), "{output}");
}
