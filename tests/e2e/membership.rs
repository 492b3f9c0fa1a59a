//! Manager membership. Changes that would lose quorum are rejected with an error that shows the
//! calculation. Managers are rediscovered after an address change, a lost Raft log is recovered,
//! and commands are applied exactly once.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use support::{Cluster, DEFAULT_TIMEOUT, Outcome, eventually, eventually_within};

/// Returns `hostname manager-status` for every node that has a manager status.
fn manager_rows(cluster: &Cluster, node: &str) -> Vec<String> {
    let format = "{{.Hostname}} {{.ManagerStatus}}";
    let output = cluster.ctl(node, &["node", "ls", "--format", format]);
    let lines = output.stdout.lines().map(|line| line.trim_end().to_owned());
    lines.filter(|line| line.contains(' ')).collect()
}

/// Waits until there are exactly `expected` managers, all of them leader or reachable.
fn wait_exact_managers(cluster: &Cluster, node: &str, expected: usize) {
    eventually(&format!("{node} lists {expected} managers"), || {
        let actual = manager_rows(cluster, node);
        let available =
            actual.iter().filter(|m| m.ends_with(" Leader") || m.ends_with(" Reachable"));
        let all_available = available.count() == expected && actual.len() == expected;
        if all_available { Ok(()) } else { Err(format!("{actual:?}")) }
    });
}

fn wait_unreachable(cluster: &Cluster, node: &str, down: &str) {
    eventually(&format!("{node} reports {down} as unreachable"), || {
        let actual = manager_rows(cluster, node);
        let unreachable = actual.contains(&format!("{down} Unreachable"));
        if unreachable { Ok(()) } else { Err(format!("{actual:?}")) }
    });
}

/// Returns the address of `manager` as reported by `node`.
fn manager_address(cluster: &Cluster, node: &str, manager: &str) -> String {
    let format = "{{.ManagerStatus.Addr}}";
    cluster.ctl(node, &["node", "inspect", "--format", format, manager]).stdout.trim().to_owned()
}

const QUORUM_LOSS_MESSAGE: &str =
    "3 managers, 2 reachable, quorum 2; after removal: 2 managers, quorum 2, reachable 1";

#[test]
#[ignore = "needs root"]
fn rejects_membership_changes_that_lose_quorum() {
    let cluster = Cluster::new(3, 0);
    let leader = cluster.leader("m1").expect("cluster should have a leader");
    let names = ["m1", "m2", "m3"];
    let [other, down] = names.iter().filter(|n| **n != leader).collect::<Vec<_>>()[..] else {
        panic!("{leader} of {names:?}")
    };
    cluster.lab().kill(down).expect("failed to kill daemon");
    wait_unreachable(&cluster, &leader, down);
    let before = manager_rows(&cluster, other);
    for (node, args) in [
        (leader.as_str(), ["node", "demote", other].as_slice()),
        (other, &["node", "demote", other]),
        (other, &["node", "demote", &leader]),
        (&leader, &["node", "update", "--role", "worker", other]),
        (other, &["cluster", "leave"]),
        (&leader, &["cluster", "leave"]),
    ] {
        let error = cluster.ctl(node, args).failure();
        assert!(error.contains(QUORUM_LOSS_MESSAGE), "{node}: {args:?}: {error}");
    }
    let error = cluster.ctl(&leader, &["node", "rm", "--force", down]).failure();
    assert!(error.contains("must be demoted to worker before removal"), "{error}");
    assert!(error.contains("after removal: 2 managers, quorum 2, reachable 2"), "{error}");
    assert_eq!(manager_rows(&cluster, other), before);

    // The dead manager can be demoted, and then a live one, because a single manager is a quorum.
    cluster.ctl(other, &["node", "demote", down]).ok();
    wait_exact_managers(&cluster, &leader, 2);
    cluster.ctl(other, &["node", "demote", other]).ok();
    wait_exact_managers(&cluster, &leader, 1);
    let error = cluster.ctl(&leader, &["node", "demote", &leader]).failure();
    assert!(error.contains("attempting to demote the last manager"), "{error}");
    cluster.ctl(&leader, &["node", "rm", "--force", down]).ok();
}

#[test]
#[ignore = "needs root"]
fn demoted_manager_can_leave_immediately() {
    let cluster = Cluster::new(3, 0);
    let leader = cluster.leader("m1").expect("cluster should have a leader");
    let other = if leader == "m3" { "m2" } else { "m3" };
    cluster.ctl(&leader, &["node", "demote", other]).ok();
    assert_eq!(cluster.ctl(other, &["cluster", "leave"]).ok(), "Node left the swarm.");
    wait_exact_managers(&cluster, &leader, 2);
}

#[test]
#[ignore = "needs root"]
fn forced_leave_reports_quorum_loss_and_missing_managers() {
    let cluster = Cluster::new(3, 0);
    let leader = cluster.leader("m1").expect("cluster should have a leader");
    let names = ["m1", "m2", "m3"];
    let [other, down] = names.iter().filter(|n| **n != leader).collect::<Vec<_>>()[..] else {
        panic!("{leader} of {names:?}")
    };
    cluster.lab().kill(down).expect("failed to kill daemon");
    wait_unreachable(&cluster, &leader, down);
    let outcome = cluster.ctl(other, &["cluster", "leave", "--force"]);
    assert_eq!(outcome.code, Some(0), "{outcome:?}");
    assert!(
        outcome.stderr.contains("the swarm has lost its quorum: 1 of 3 managers"),
        "{outcome:?}"
    );
    assert!(outcome.stderr.contains(QUORUM_LOSS_MESSAGE), "{outcome:?}");
    let error = cluster.ctl(&leader, &["node", "ls"]).failure();
    assert!(error.contains("1 of 3 managers are reachable and 2 are required"), "{error}");
    assert!(error.contains(&format!("{down} at ")), "{error}");
    let info = cluster.ctl(&leader, &["info"]).ok();
    assert!(info.contains("swarmctl cluster set-managers"), "{info}");
}

#[test]
#[ignore = "needs root"]
fn concurrent_promotions_and_demotions_succeed() {
    let cluster = Cluster::on_lan(1, 2);
    let run_on_both = |verb: &str| {
        std::thread::scope(|scope| {
            for node in ["w1", "w2"] {
                let cluster = &cluster;
                scope.spawn(move || cluster.ctl("m1", &["node", verb, node]).ok());
            }
        });
    };
    run_on_both("promote");
    wait_exact_managers(&cluster, "m1", 3);
    eventually("both new managers serve requests", || {
        let served = ["w1", "w2"].map(|node| cluster.ctl(node, &["node", "ls"]).code);
        if served == [Some(0), Some(0)] { Ok(()) } else { Err(format!("{served:?}")) }
    });
    run_on_both("demote");
    wait_exact_managers(&cluster, "m1", 1);
    cluster.ctl("m1", &["config", "create", "after", "/etc/hostname"]).ok();
}

#[test]
#[ignore = "needs root"]
fn manager_is_rediscovered_after_address_change() {
    let mut cluster = Cluster::on_lan(3, 1);
    for round in 0..2 {
        let node = cluster.leader("m1").expect("cluster should have a leader");
        let node = if round == 0 { node } else { "m2".to_owned() };
        let address = cluster.move_host(&node);
        cluster.lab().start(&node).expect("failed to start daemon");
        for observer in ["m1", "m2", "m3"] {
            eventually(&format!("{observer} has the new address of {node}"), || {
                let actual = manager_address(&cluster, observer, &node);
                if actual.starts_with(&format!("{address}:")) { Ok(()) } else { Err(actual) }
            });
        }
        wait_exact_managers(&cluster, &node, 3);
        let name = format!("moved{round}");
        cluster.ctl(&node, &["config", "create", &name, "/etc/hostname"]).ok();
        eventually("the worker has the new address", || {
            let info = cluster.ctl("w1", &["info"]).stdout;
            if info.contains(&address) { Ok(()) } else { Err(info) }
        });
    }
}

#[test]
#[ignore = "needs root"]
fn moved_managers_rediscover_each_other_through_worker() {
    let mut cluster = Cluster::on_lan(3, 1);
    let placement = ["--constraint", "node.role==worker", "--name", "s"];
    cluster.create_service("m1", &[&placement[..], &["busybox", "sleep", "1000"]].concat());
    cluster.wait_running("m1", "s", 1);
    let before = cluster.container_pids();
    let new_addresses: Vec<String> =
        ["m1", "m2", "m3"].iter().map(|m| cluster.move_host(m)).collect();
    for node in ["m1", "m2", "m3"] {
        cluster.lab().start(node).expect("failed to start daemon");
    }
    wait_exact_managers(&cluster, "m3", 3);
    for (node, address) in ["m1", "m2", "m3"].iter().zip(&new_addresses) {
        eventually("the new address is stored", || {
            let actual = manager_address(&cluster, "m1", node);
            if actual.starts_with(&format!("{address}:")) { Ok(()) } else { Err(actual) }
        });
    }
    cluster.ctl("m2", &["service", "scale", "-d", "s=2"]).ok();
    cluster.wait_running("m2", "s", 2);
    assert!(
        cluster.container_pids().is_superset(&before),
        "existing containers should keep running"
    );
}

#[test]
#[ignore = "needs root"]
fn moved_managers_recover_with_manual_addresses() {
    let mut cluster = Cluster::on_lan(3, 0);
    cluster.ctl("m1", &["config", "create", "kept", "/etc/hostname"]).ok();
    let old_address = cluster.address("m2");
    let new_addresses: Vec<String> =
        ["m1", "m2", "m3"].iter().map(|m| cluster.move_host(m)).collect();
    for node in ["m1", "m2", "m3"] {
        cluster.lab().start(node).expect("failed to start daemon");
    }
    cluster
        .lab()
        .wait_ready("m1", std::time::Duration::from_secs(60))
        .expect("m1 should become ready");
    let error = cluster.ctl("m1", &["config", "ls"]).failure();
    assert!(error.contains("this manager moved from"), "{error}");
    assert!(
        error.contains(&old_address) && error.contains("swarmctl cluster set-managers"),
        "{error}"
    );
    let info = cluster.ctl("m1", &["info"]).ok();
    assert!(info.contains("swarmctl cluster set-managers"), "{info}");
    let failure = cluster.ctl("m1", &["cluster", "set-managers", &old_address]).failure();
    assert!(failure.contains(&format!("no manager at {old_address}:2377")), "{failure}");

    let output = cluster.ctl("m1", &["cluster", "set-managers", &new_addresses[1]]).ok();
    assert!(output.starts_with("Found manager "), "{output}");
    assert!(output.contains(&format!(" at {}:2377", new_addresses[1])), "{output}");
    wait_min_managers(&cluster, "m1", 2);
    cluster.ctl("m1", &["cluster", "set-managers", &new_addresses[2]]).ok();
    wait_exact_managers(&cluster, "m3", 3);
    assert_eq!(cluster.ctl("m3", &["config", "ls", "--format", "{{.Name}}"]).ok(), "kept");
}

/// Waits until at least `expected` managers are leader or reachable.
fn wait_min_managers(cluster: &Cluster, node: &str, expected: usize) {
    eventually(&format!("{node} lists {expected} available managers"), || {
        let actual = manager_rows(cluster, node);
        let available =
            actual.iter().filter(|m| m.ends_with(" Leader") || m.ends_with(" Reachable"));
        if available.count() >= expected { Ok(()) } else { Err(format!("{actual:?}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn manager_recovers_from_lost_raft_log() {
    let cluster = Cluster::new(3, 0);
    let leader = cluster.leader("m1").expect("cluster should have a leader");
    for down in [leader.as_str(), "m2"] {
        cluster.lab().kill(down).expect("failed to kill daemon");
        let dir = cluster.state_dir(down).join("cluster/raft");
        std::fs::remove_dir_all(&dir).expect("failed to remove Raft directory");
        cluster.lab().start(down).expect("failed to start daemon");
        eventually("the manager serves requests again", || {
            let output = cluster.ctl(down, &["node", "ls"]);
            if output.code == Some(0) { Ok(()) } else { Err(output.stderr) }
        });
        wait_exact_managers(&cluster, down, 3);
        let name = format!("by-{down}-{}", dir.exists());
        cluster.ctl(down, &["config", "create", &name, "/etc/hostname"]).ok();
    }
}

#[test]
#[ignore = "needs root"]
fn spare_node_replaces_unreachable_manager() {
    let cluster = Cluster::new(3, 2);
    cluster.ctl("m1", &["node", "update", "--label-add", "swarm.spare-manager=true", "w2"]).ok();
    cluster.ctl("m1", &["cluster", "update", "--spare-managers", "3", "--spare-after", "10s"]).ok();
    let leader = cluster.leader("m1").expect("cluster should have a leader");
    let down = ["m1", "m2", "m3"]
        .into_iter()
        .find(|n| **n != *leader)
        .expect("cluster should have a follower");
    cluster.lab().kill(down).expect("failed to kill daemon");
    let role = |node: &str| {
        cluster.ctl(&leader, &["node", "inspect", "--format", "{{.Spec.Role}}", node]).ok()
    };
    // The only spare is behind NAT.
    eventually_within(2 * DEFAULT_TIMEOUT, "doctor says why the manager is not replaced", || {
        let report = cluster.ctl(&leader, &["doctor"]).stdout;
        if report.contains("cannot promote node w2") { Ok(()) } else { Err(report) }
    });
    assert_eq!(role("w1"), "worker", "a node without the spare label should remain a worker");

    cluster.ctl(&leader, &["node", "update", "--label-add", "swarm.spare-manager=true", "w1"]).ok();
    eventually("w1 has replaced the unreachable manager", || {
        let actual = manager_rows(&cluster, &leader);
        let promoted = actual.contains(&"w1 Reachable".to_owned());
        let removed = !actual.iter().any(|m| m.starts_with(down));
        if promoted && removed && actual.len() == 3 { Ok(()) } else { Err(format!("{actual:?}")) }
    });
    assert_eq!(role("w2"), "worker", "a spare that accepts no connections should remain a worker");
    // The replaced manager rejoins as a worker.
    cluster.lab().start(down).expect("failed to start daemon");
    eventually("the former manager is a worker", || {
        let outcome = cluster.ctl(down, &["node", "ls"]);
        let worker = outcome.stderr.contains("this node is a worker");
        if worker { Ok(()) } else { Err(format!("{outcome:?}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn commands_apply_exactly_once_across_leader_kills() {
    let cluster = Cluster::new(3, 0);
    let has_enough_kills = AtomicBool::new(false);
    // Ends the clients if a kill fails.
    let deadline = Instant::now() + DEFAULT_TIMEOUT * 3;

    // On a fast machine, twelve rounds can end before the third kill.
    let run_client = |node| {
        let mut round = 0;
        while round < 12 || !has_enough_kills.load(Ordering::Relaxed) {
            assert!(round < 12 || Instant::now() < deadline, "too few leaders were killed");
            create_update_remove(&cluster, node, round);
            round += 1;
        }
    };

    std::thread::scope(|scope| {
        let clients = ["m1", "m2", "m3"].map(|node| scope.spawn(move || run_client(node)));

        let mut kills = 0;
        while !clients.iter().all(|client| client.is_finished()) {
            kill_and_restart_leader(&cluster);
            kills += 1;
            has_enough_kills.store(kills >= 3, Ordering::Relaxed);
        }
    });

    assert_eq!(
        cluster.ctl("m1", &["service", "ls", "-q"]).ok(),
        "",
        "all services should have been removed"
    );
}

/// Kills the leader of three managers, and waits until it has rejoined under its successor.
fn kill_and_restart_leader(cluster: &Cluster) {
    let leader = eventually("there is a leader", || cluster.leader("m1"));
    cluster.lab().kill(&leader).expect("failed to kill daemon");

    let follower = if leader == "m1" { "m2" } else { "m1" };
    eventually("a new leader is elected", || match cluster.leader(follower)? {
        name if name == leader => Err("the leader is unchanged".into()),
        _ => Ok(()),
    });

    cluster.lab().start(&leader).expect("failed to start daemon");
    wait_min_managers(cluster, "m1", 3);
}

/// Runs a command on `node`, retrying until its daemon accepts connections. Retrying is safe
/// because a command that fails to connect has no effect.
fn run_when_up(cluster: &Cluster, node: &str, args: &[&str]) -> Outcome {
    eventually(&format!("{node} is up"), || {
        let outcome = cluster.ctl(node, args);
        let is_down = outcome.stderr.contains("swarmd is not running at");
        if is_down { Err(outcome.stderr) } else { Ok(outcome) }
    })
}

/// Creates, updates and removes a service. The assertions fail if a command is lost or applied
/// twice.
fn create_update_remove(cluster: &Cluster, node: &str, n: usize) {
    let name = format!("{node}-{n}");
    let flags = ["service", "create", "-d", "--no-resolve-image", "--replicas", "0", "--name"];
    let created = run_when_up(cluster, node, &[&flags[..], &[&name, "none"]].concat());
    assert_eq!(created.code, Some(0), "create {name}: {created:?}");
    let label = format!("n={n}");
    let updated =
        run_when_up(cluster, node, &["service", "update", "-d", "--label-add", &label, &name]);
    assert_eq!(updated.code, Some(0), "update {name}: {updated:?}");
    let format = "{{.Spec.Labels.n}}";
    let actual = run_when_up(cluster, node, &["service", "inspect", "--format", format, &name]);
    assert_eq!(
        (actual.code, actual.stdout.trim()),
        (Some(0), n.to_string().as_str()),
        "{actual:?}"
    );
    let removed = run_when_up(cluster, node, &["service", "rm", &name]);
    assert_eq!(removed.code, Some(0), "rm {name}: {removed:?}");
}
