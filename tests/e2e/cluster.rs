//! Cluster membership: joining with tokens, changing roles and availability, removal and leaving.

use support::{Cluster, eventually};

fn join_token(cluster: &Cluster, node: &str, role: &str) -> String {
    cluster.ctl(node, &["cluster", "join-token", "-q", role]).ok()
}

/// Joins `host` to the cluster through `manager`.
fn join(cluster: &Cluster, host: &str, role: &str, manager: &str) {
    let token = join_token(cluster, manager, role);
    let output = cluster.ctl(host, &["join", "--token", &token, &cluster.address(manager)]).ok();
    assert_eq!(output, format!("This node joined a swarm as a {role}."));
}

/// Returns `hostname status availability manager-status` for every node.
fn node_rows(cluster: &Cluster, node: &str) -> Vec<String> {
    let format = "{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}}";
    let output = cluster.ctl(node, &["node", "ls", "--format", format]);
    output.stdout.lines().map(|line| line.trim_end().to_owned()).collect()
}

fn wait_nodes(cluster: &Cluster, node: &str, expected: &[&str]) {
    eventually(&format!("{node} lists {expected:?}"), || {
        let actual = node_rows(cluster, node);
        if actual == expected { Ok(()) } else { Err(format!("{actual:?}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn join_token_sets_role_and_rotation_revokes_it() {
    let cluster = Cluster::unjoined(4);
    let output = cluster.ctl("m1", &["init"]).ok();
    let worker_token = join_token(&cluster, "m1", "worker");
    assert!(
        output.contains(&format!("join --token {worker_token} {}:2377", cluster.address("m1")))
    );
    join(&cluster, "m2", "worker", "m1");
    join(&cluster, "m3", "manager", "m1");
    wait_nodes(
        &cluster,
        "m3",
        &["m1 Ready Active Leader", "m2 Ready Active", "m3 Ready Active Reachable"],
    );

    let output = cluster.ctl("m3", &["cluster", "join-token", "--rotate", "worker"]).ok();
    let new_token = join_token(&cluster, "m1", "worker");
    assert!(
        output.starts_with("Successfully rotated worker join token.")
            && output.contains(&new_token)
    );
    assert_ne!(new_token, worker_token);
    let address = cluster.address("m1");
    let error = cluster.ctl("m4", &["join", "--token", &worker_token, &address]).failure();
    assert!(error.contains("a valid join token is necessary to join this cluster"), "{error}");
    assert!(cluster.ctl("m4", &["info"]).ok().contains("Swarm: inactive"));
    // Existing nodes are unaffected, and any manager accepts the new token.
    join(&cluster, "m4", "worker", "m3");
    wait_nodes(
        &cluster,
        "m1",
        &[
            "m1 Ready Active Leader",
            "m2 Ready Active",
            "m3 Ready Active Reachable",
            "m4 Ready Active",
        ],
    );
}

#[test]
#[ignore = "needs root"]
fn promotes_worker_and_demotes_leader() {
    let cluster = Cluster::on_lan(3, 1);
    let leader = cluster.leader("m1").expect("cluster should have a leader");
    let output = cluster.ctl("m1", &["node", "promote", "w1"]).ok();
    assert_eq!(output, "Node w1 promoted to a manager in the swarm.");
    eventually("w1 is a reachable manager", || {
        let actual = node_rows(&cluster, "w1");
        let reachable = actual.contains(&"w1 Ready Active Reachable".to_owned());
        if reachable { Ok(()) } else { Err(format!("{actual:?}")) }
    });
    assert_eq!(cluster.ctl("m1", &["node", "promote", "w1"]).ok(), "Node w1 is already a manager.");

    let output = cluster.ctl("m1", &["node", "demote", &leader]).ok();
    assert_eq!(output, format!("Manager {leader} demoted in the swarm."));
    let successor = eventually("a new leader is elected", || match cluster.leader("w1") {
        Ok(current) if current != leader => Ok(current),
        other => Err(format!("{other:?}")),
    });
    eventually("the former leader is a regular worker", || {
        let actual = node_rows(&cluster, &successor);
        let is_worker = actual.contains(&format!("{leader} Ready Active"));
        let error = cluster.ctl(&leader, &["node", "ls"]).stderr;
        let rejected = error.contains("this node is a worker");
        if is_worker && rejected { Ok(()) } else { Err(format!("{actual:?} {error}")) }
    });
    cluster.ctl("w1", &["config", "create", "after", "/etc/hostname"]).ok();
}

#[test]
#[ignore = "needs root"]
fn last_manager_cannot_be_demoted() {
    let cluster = Cluster::new(1, 0);
    let error = cluster.ctl("m1", &["node", "demote", "m1"]).failure();
    assert!(error.contains("attempting to demote the last manager of the swarm"), "{error}");
    wait_nodes(&cluster, "m1", &["m1 Ready Active Leader"]);
}

#[test]
#[ignore = "needs root"]
fn drain_evicts_tasks_and_pause_blocks_new_tasks() {
    let cluster = Cluster::with_busybox(1, 2);
    cluster.create_service("m1", &["--name", "s", "--replicas", "6", "busybox", "sleep", "1000"]);
    cluster.wait_running("m1", "s", 6);
    assert_eq!(cluster.task_hosts("m1", "s"), ["m1", "m1", "w1", "w1", "w2", "w2"]);

    cluster.ctl("m1", &["node", "update", "--availability", "pause", "w2"]).ok();
    assert_eq!(cluster.ctl("m1", &["node", "update", "--availability", "drain", "w1"]).ok(), "w1");
    eventually("tasks from w1 are running on m1", || {
        let hosts = cluster.task_hosts("m1", "s");
        let moved = hosts == ["m1", "m1", "m1", "m1", "w2", "w2"];
        if moved { Ok(()) } else { Err(format!("{hosts:?}")) }
    });
    wait_nodes(&cluster, "m1", &["m1 Ready Active Leader", "w1 Ready Drain", "w2 Ready Pause"]);
    eventually("the drained node has no containers", || {
        let count = cluster.container_pids().len();
        if count == 6 { Ok(()) } else { Err(format!("{count} containers")) }
    });

    cluster.ctl("m1", &["node", "update", "--availability", "active", "w1"]).ok();
    cluster.ctl("m1", &["service", "scale", "-d", "s=8"]).ok();
    cluster.wait_running("m1", "s", 8);
    assert_eq!(
        cluster.task_hosts("m1", "s"),
        ["m1", "m1", "m1", "m1", "w1", "w1", "w2", "w2"],
        "new tasks should be placed on the reactivated node, not the paused one"
    );
}

#[test]
#[ignore = "needs root"]
fn removing_down_node_revokes_its_certificate() {
    let cluster = Cluster::new(2, 1);
    let error = cluster.ctl("m1", &["node", "rm", "w1"]).failure();
    assert!(error.contains("is not down and can't be removed"), "{error}");
    let error = cluster.ctl("m1", &["node", "rm", "--force", "m2"]).failure();
    assert!(error.contains("must be demoted to worker before removal"), "{error}");

    cluster.lab().kill("w1").expect("failed to kill daemon");
    eventually("w1 is down", || {
        let actual = node_rows(&cluster, "m1");
        let down = actual.contains(&"w1 Down Active".to_owned());
        if down { Ok(()) } else { Err(format!("{actual:?}")) }
    });
    assert_eq!(cluster.ctl("m1", &["node", "rm", "w1"]).ok(), "w1");
    cluster.lab().start("w1").expect("failed to start daemon");
    eventually("w1 reports that it was removed", || {
        let info = cluster.ctl("w1", &["info"]);
        let removed = info.stdout.contains("was removed from the swarm");
        if removed { Ok(()) } else { Err(format!("{info:?}")) }
    });
    assert_eq!(node_rows(&cluster, "m1").len(), 2);

    // The host can rejoin as a new node.
    cluster.ctl("w1", &["cluster", "leave"]).ok();
    join(&cluster, "w1", "worker", "m2");
    eventually("w1 is ready again", || {
        let actual = node_rows(&cluster, "m1");
        let ready = actual.contains(&"w1 Ready Active".to_owned());
        if ready { Ok(()) } else { Err(format!("{actual:?}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn force_removed_node_is_rejected_and_stops_tasks() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.create_service("m1", &["--name", "s", "--replicas", "2", "busybox", "sleep", "1000"]);
    cluster.wait_running("m1", "s", 2);
    cluster.ctl("m1", &["node", "rm", "--force", "w1"]).ok();
    eventually("both tasks run on m1 with no extra containers", || {
        let (hosts, containers) = (cluster.task_hosts("m1", "s"), cluster.container_pids());
        let moved = hosts == ["m1", "m1"] && containers.len() == 2;
        if moved { Ok(()) } else { Err(format!("{hosts:?} {containers:?}")) }
    });
    let info = cluster.ctl("w1", &["info"]).ok();
    assert!(info.contains("was removed from the swarm"), "{info}");
}

#[test]
#[ignore = "needs root"]
fn manager_that_was_removed_while_down_leaves_like_a_worker() {
    let cluster = Cluster::new(3, 0);
    cluster.lab().kill("m3").expect("failed to kill daemon");
    cluster.ctl("m1", &["node", "demote", "m3"]).ok();
    eventually("m3 is removed", || match cluster.ctl("m1", &["node", "rm", "--force", "m3"]) {
        outcome if outcome.code == Some(0) => Ok(()),
        outcome => Err(outcome.stderr),
    });

    // The request arrives before m3 knows of its removal.
    cluster.lab().start("m3").expect("failed to start daemon");
    let outcome = cluster.ctl("m3", &["cluster", "leave"]);
    assert_eq!(outcome.stderr.trim(), "");
    assert_eq!(outcome.ok(), "Node left the swarm.");
}

#[test]
#[ignore = "needs root"]
fn only_managers_need_force_to_leave() {
    let cluster = Cluster::with_busybox(3, 1);
    cluster.create_service("m1", &["--name", "s", "--mode", "global", "busybox", "sleep", "1000"]);
    cluster.wait_running("m1", "s", 4);
    assert_eq!(cluster.ctl("w1", &["cluster", "leave"]).ok(), "Node left the swarm.");
    assert!(cluster.ctl("w1", &["info"]).ok().contains("Swarm: inactive"));
    eventually("w1 is down and its container is removed", || {
        let (actual, count) = (node_rows(&cluster, "m1"), cluster.container_pids().len());
        let down = actual.contains(&"w1 Down Active".to_owned());
        if down && count == 3 { Ok(()) } else { Err(format!("{count} {actual:?}")) }
    });
    let error = cluster.ctl("w1", &["cluster", "leave"]).failure();
    assert!(error.contains("this node is not part of a swarm"), "{error}");

    let error = cluster.ctl("m3", &["cluster", "leave"]).failure();
    assert!(error.contains("leaves 2 managers out of 3"), "{error}");
    assert_eq!(cluster.ctl("m3", &["cluster", "leave", "--force"]).ok(), "Node left the swarm.");
    eventually("two managers remain available", || {
        let actual = node_rows(&cluster, "m1");
        let managers = actual.iter().filter(|n| n.ends_with("Leader") || n.ends_with("Reachable"));
        if managers.count() == 2 { Ok(()) } else { Err(format!("{actual:?}")) }
    });
    // The manager that left is no longer a Raft voter, so a second one can leave without losing
    // quorum.
    cluster.ctl("m2", &["cluster", "leave", "--force"]).ok();
    cluster.ctl("m1", &["config", "create", "after", "/etc/hostname"]).ok();
    let error = cluster.ctl("m1", &["cluster", "leave"]).failure();
    assert!(error.contains("Removing the last manager erases all current state"), "{error}");
    cluster.ctl("m1", &["cluster", "leave", "--force"]).ok();
    assert!(cluster.ctl("m1", &["node", "ls"]).failure().contains("swarmctl init"));
    assert!(cluster.container_pids().is_empty());
}
