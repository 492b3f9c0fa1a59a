//! `swarmctl lab`: `up` creates a cluster and `down` removes it completely.

use std::process::Command;

use support::{Cluster, Outcome};

/// Lists the mounts, processes and links that belong to labs on this machine.
fn lab_artifacts(root: &str) -> String {
    let links = Outcome::run(Command::new("ip").args(["-br", "link"])).stdout;
    let mounts = std::fs::read_to_string("/proc/self/mounts").expect("/proc");
    let mut artifacts: Vec<String> =
        mounts.lines().filter(|l| l.contains(root)).map(str::to_owned).collect();
    let processes = Outcome::run(Command::new("ps").args(["-eo", "args"])).stdout;
    artifacts.extend(processes.lines().filter(|l| l.contains(root)).map(str::to_owned));
    artifacts.push(format!("{} links", links.lines().filter(|l| l.starts_with("lab-")).count()));
    artifacts.join("\n")
}

#[test]
#[ignore = "needs root, ps"]
fn up_creates_cluster_and_down_cleans_up() {
    let cluster = Cluster::with_busybox(3, 1);
    let nodes = cluster.ctl("m1", &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]).ok();
    assert_eq!(nodes, "m1 Ready\nm2 Ready\nm3 Ready\nw1 Ready");
    cluster
        .ctl(
            "m2",
            &[
                "service",
                "create",
                "-q",
                "--name",
                "s",
                "--replicas",
                "4",
                "busybox",
                "sleep",
                "1000",
            ],
        )
        .ok();
    assert_eq!(
        cluster.running_tasks("w1", "s").len(),
        0,
        "a worker should not be able to list tasks"
    );
    assert_eq!(cluster.running_tasks("m3", "s").len(), 4);
    let root = cluster.state_dir("m1").ancestors().nth(3).expect("root").display().to_string();
    assert!(lab_artifacts(&root).contains("swarmd"));
    cluster.lab_command("down", &[]).ok();
    let remaining = lab_artifacts(&root);
    assert!(!remaining.contains(&root), "{remaining}");
}
