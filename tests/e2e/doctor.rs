//! `swarmctl doctor` reports no problems on a healthy cluster and identifies each fault.

use serde_json::Value;
use support::{Cluster, eventually};

fn run_doctor(cluster: &Cluster, node: &str) -> (Option<i32>, Value) {
    let outcome = cluster.ctl(node, &["doctor", "--format", "json"]);
    let report = serde_json::from_str(&outcome.stdout);
    (outcome.code, report.unwrap_or_else(|error| panic!("{error}: {outcome:?}")))
}

/// Waits until `doctor` on `node` fails with output that contains every string in `expected`.
fn wait_for_problem(cluster: &Cluster, node: &str, expected: &[&str]) {
    eventually(&format!("doctor reports {expected:?}"), || {
        let outcome = cluster.ctl(node, &["doctor"]);
        let reported = expected.iter().all(|text| outcome.stdout.contains(text));
        match outcome.code {
            Some(1) if reported => Ok(()),
            _ => Err(format!("{outcome:?}")),
        }
    });
}

#[test]
#[ignore = "needs root"]
fn doctor_probes_from_every_node_and_reports_faults() {
    let cluster = Cluster::on_lan(1, 1);
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_web("web", "--network net --publish 8097:80 --replicas 2");
    cluster.wait_running("m1", "web", 2);
    let report = eventually("the cluster is healthy", || match run_doctor(&cluster, "m1") {
        (Some(0), report) if report["Healthy"] == true => Ok(report),
        other => Err(format!("{other:#?}")),
    });
    assert_eq!(report["Nodes"].as_array().map(Vec::len), Some(2));
    for node in report["Nodes"].as_array().unwrap() {
        assert!(node["Checks"]["addresses"].as_u64() >= Some(3), "{node}");
        assert_eq!(node["Checks"]["published ports"], 2, "{node}");
    }
    // A worker reports that it cannot run every check.
    let worker = eventually("the worker finds no problem", || {
        let outcome = cluster.ctl("w1", &["doctor"]);
        if outcome.code == Some(0) { Ok(outcome) } else { Err(format!("{outcome:?}")) }
    });
    assert!(worker.stdout.contains("not checked: service replica counts"), "{worker:?}");
    // No process listens on the target port.
    cluster.create_idle("deaf", "--publish 8098:80 --network net --update-ready-timeout 5s");
    cluster.wait_running("m1", "deaf", 1);
    let closed = "service deaf: deaf.1 does not listen on its published port 80:";
    wait_for_problem(&cluster, "m1", &[closed]);
    cluster.shell("m1", "swarmctl service rm deaf").ok();
    cluster.create_idle("homeless", "--constraint node.labels.disk==ssd");
    wait_for_problem(
        &cluster,
        "m1",
        &["service homeless: 0 of 1 tasks running", "doctor homeless"],
    );
    cluster.shell("m1", "swarmctl service rm homeless").ok();
    cluster.lab().disconnect("w1").unwrap();
    wait_for_problem(&cluster, "m1", &["node w1: ", "not checked: all checks on node w1"]);
    wait_for_problem(&cluster, "w1", &["managers: no manager is reachable from this node"]);
    cluster.lab().reconnect("w1").unwrap();
    eventually("the cluster is healthy again", || match run_doctor(&cluster, "m1") {
        (Some(0), _) => Ok(()),
        other => Err(format!("{other:#?}")),
    });
}
