//! Recovery from state files that were corrupted while the daemon was down. Anything that does not
//! depend on these files keeps working, and the log names each corrupted file.

use std::time::Duration;

use support::{Cluster, eventually};

/// Shell commands that empty, truncate or delete the file `$F`.
const CORRUPTIONS: [&str; 3] = [": > $F", "truncate -s $(($(stat -c %s $F) / 2)) $F", "rm $F"];
/// Paths relative to the daemon's state directory.
const STATE_FILES: &str = "cluster/node.json cluster/agent/networks cluster/agent/tasks/*.task";
const IDENTITY_FILE: &str = "cluster/certificates/swarm-node.pem";

fn daemon_log(cluster: &Cluster, node: &str) -> String {
    let path = cluster.lab().log_path(node).expect("host should exist");
    std::fs::read_to_string(path).unwrap_or_default()
}

fn run_in_state_dir(cluster: &Cluster, node: &str, line: &str) {
    let dir = cluster.state_dir(node).display().to_string();
    cluster.run_on_host(node, &format!("cd {dir} && {line}")).ok();
}

fn run_on_worker(cluster: &Cluster, name: &str) {
    let constraint = ["--constraint", "node.hostname==w1"];
    let args = ["--name", name, "busybox", "sleep", "1000"];
    cluster.create_service("m1", &[&constraint[..], &args].concat());
    cluster.wait_running("m1", name, 1);
}

#[test]
#[ignore = "needs root"]
fn daemon_starts_with_corrupted_state_files() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.load_busybox("w1");
    run_on_worker(&cluster, "first");
    for (name, corruption) in ["emptied", "cut", "gone"].iter().zip(CORRUPTIONS) {
        cluster.lab().kill("w1").expect("failed to kill daemon");
        run_in_state_dir(&cluster, "w1", &format!("for F in {STATE_FILES}; do {corruption}; done"));
        cluster.lab().start("w1").expect("failed to start daemon");
        cluster
            .lab()
            .wait_ready("w1", Duration::from_secs(60))
            .expect("daemon should become ready");
        run_on_worker(&cluster, name);
    }
    cluster.wait_running("m1", "first", 1);
    let log = daemon_log(&cluster, "w1");
    for file in ["node.json", ".task"] {
        let mentions_file = |line: &str| line.contains(" WARN ") && line.contains(file);
        assert!(log.lines().any(mentions_file), "{file}: {log}");
    }
}

#[test]
#[ignore = "needs root"]
fn manager_without_identity_reports_fix_and_keeps_store() {
    let cluster = Cluster::new(1, 0);
    cluster.lab().kill("m1").expect("failed to kill daemon");
    run_in_state_dir(&cluster, "m1", &format!("mv {IDENTITY_FILE} kept"));
    // The daemon exits immediately.
    let _ = cluster.lab().start("m1");
    eventually("the log explains the problem and the fix", || {
        let log = daemon_log(&cluster, "m1");
        let logged = log.contains("node identity is missing") && log.contains("join again");
        if logged { Ok(()) } else { Err(log) }
    });
    // The daemon logs the message shortly before it exits, so it may still be running.
    let _ = cluster.lab().kill("m1");
    run_in_state_dir(&cluster, "m1", &format!("mv kept {IDENTITY_FILE}"));
    cluster.lab().start("m1").expect("failed to start daemon");
    cluster.lab().wait_ready("m1", Duration::from_secs(60)).expect("daemon should become ready");
    eventually("m1 is the leader again", || {
        let output = cluster.ctl("m1", &["node", "ls"]);
        if output.stdout.contains("Leader") { Ok(()) } else { Err(format!("{output:?}")) }
    });
}
