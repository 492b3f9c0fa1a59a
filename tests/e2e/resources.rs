//! Generic node resources, and priority-based preemption when they are exhausted.

use std::collections::BTreeSet;

use support::{Cluster, eventually};

/// Returns the environment entries for `variable` in all tasks of a service.
fn assigned_resources(cluster: &Cluster, service: &str, variable: &str) -> BTreeSet<String> {
    let containers = cluster.service_containers(service);
    let entries = containers
        .iter()
        .map(|c| c.run(&format!("tr '\\0' '\\n' </proc/1/environ | grep ^{variable}=")).ok());
    entries.collect()
}

#[test]
#[ignore = "needs root"]
fn generic_resources_are_assigned_exclusively() {
    let flags = "--node-generic-resource gpu=A --node-generic-resource gpu=B";
    let cluster = Cluster::with_flags(1, 0, flags);
    cluster.create_idle("train", "--replicas 2 --generic-resource gpu=1");
    cluster.wait_running("m1", "train", 2);
    let both = ["DOCKER_RESOURCE_GPU=A", "DOCKER_RESOURCE_GPU=B"].map(str::to_owned);
    assert_eq!(assigned_resources(&cluster, "train", "DOCKER_RESOURCE_GPU"), both.into());
    cluster.create_idle("late", "--generic-resource gpu=1");
    let pending = cluster.wait_task_error("m1", "late", "no suitable node");
    assert!(pending.error.contains("insufficient resources on 1 node"), "{pending:?}");
    cluster.ctl("m1", &["service", "scale", "-d", "train=1"]).ok();
    cluster.wait_running("m1", "late", 1);
    let all: Vec<String> = ["train", "late"]
        .into_iter()
        .flat_map(|service| assigned_resources(&cluster, service, "DOCKER_RESOURCE_GPU"))
        .collect();
    assert!(all.len() == 2 && all[0] != all[1], "{all:?}");
}

#[test]
#[ignore = "needs root"]
fn preemption_evicts_minimum_number_of_tasks() {
    let cluster = Cluster::with_flags(1, 0, "--node-generic-resource ssd=3");
    cluster.create_idle("low", "--replicas 3 --generic-resource ssd=1");
    cluster.wait_running("m1", "low", 3);
    cluster.create_idle("high", "--priority 10 --generic-resource ssd=1");
    cluster.wait_task_error("m1", "high", "no suitable node");
    assert_eq!(cluster.running_tasks("m1", "low").len(), 3);
    cluster.shell("m1", "swarmctl cluster update --preemption").ok();
    cluster.wait_running("m1", "high", 1);
    let displaced = cluster.wait_task_error("m1", "low", "displaced by high.1, priority 10");
    assert_eq!(displaced.desired_state, "Shutdown");
    cluster.wait_running("m1", "low", 2);
    // The evicted task is rescheduled as soon as the resource is free.
    cluster.ctl("m1", &["service", "rm", "high"]).ok();
    eventually("all tasks are running again", || match cluster.running_tasks("m1", "low").len() {
        3 => Ok(()),
        count => Err(format!("{count} of 3")),
    });
}
