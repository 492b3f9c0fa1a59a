//! Autolock: locking, unlocking and rotating the unlock key.

use support::{Cluster, Outcome, eventually};

use super::{
    container_pids_on, ctl_with_input, node_rows, populate, restart, save_snapshot, wait_nodes,
};

const LOCKED_MESSAGE: &str = "Swarm is encrypted and needs to be unlocked before it can be \
    used. Please use \"swarmctl cluster unlock\" to unlock it.";

/// Reads a node's lock file, which changes whenever the unlock key does.
fn read_lock_file(cluster: &Cluster, node: &str) -> String {
    let path = cluster.state_dir(node).join("cluster/lock.json");
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Waits until the node's key file is locked and its lock file differs from `before`.
fn wait_locked(cluster: &Cluster, node: &str, before: &str) {
    let path = cluster.state_dir(node).join("cluster/certificates/swarm-node.pem");
    eventually(&format!("{node} has locked its keys with the new unlock key"), || {
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let contents = read_lock_file(cluster, node);
        let is_rotated = contents != before && contents.contains("\"rotating\": false");
        let locked = text.contains("LOCKED KEY") && !text.contains("PRIVATE KEY");
        if is_rotated && locked { Ok(()) } else { Err(contents) }
    });
}

fn certificate_pem(cluster: &Cluster, node: &str) -> String {
    let path = cluster.state_dir(node).join("cluster/certificates/swarm-node.pem");
    let text = std::fs::read_to_string(path).expect("failed to read node identity");
    text.lines().take_while(|line| !line.contains("END CERTIFICATE")).collect()
}

/// Checks that a node can leave without its unlock key.
fn leave_without_key(cluster: &Cluster, node: &str) {
    restart(cluster, node);
    let error = cluster.ctl(node, &["cluster", "leave"]).failure();
    assert!(error.contains("To leave without the key, use `--force`"), "{error}");
    let output = cluster.ctl(node, &["cluster", "leave", "--force"]).ok();
    assert!(output.contains("Node left the swarm"), "{output}");
    assert!(cluster.ctl(node, &["info"]).ok().contains("Swarm: inactive"));
    assert!(!cluster.state_dir(node).join("cluster/store.key").exists());
}

/// Checks that the unlock commands fail while autolock is off.
fn assert_not_locked(cluster: &Cluster) {
    let error = cluster.ctl("m1", &["cluster", "unlock-key"]).failure();
    assert!(error.contains("no unlock key is set"), "{error}");
    let error = cluster.ctl("m1", &["cluster", "unlock-key", "--rotate"]).failure();
    assert!(error.contains("cannot rotate because autolock is not turned on"), "{error}");
    assert!(cluster.ctl("m1", &["cluster", "unlock"]).failure().contains("swarm is not locked"));
}

#[test]
#[ignore = "needs root"]
fn locked_manager_rejects_requests_until_unlocked() {
    let cluster = Cluster::with_busybox(3, 0);
    populate(&cluster, 3);
    assert_not_locked(&cluster);

    let certificate = certificate_pem(&cluster, "m2");
    let output = cluster.ctl("m1", &["cluster", "update", "--autolock"]).ok();
    let key = cluster.ctl("m2", &["cluster", "unlock-key", "-q"]).ok();
    assert!(output.ends_with("Swarm updated.") && output.contains(&key), "{output}");
    assert!(key.starts_with("SWMKEY-1-"), "{key}");
    for node in ["m1", "m2", "m3"] {
        wait_locked(&cluster, node, "");
    }
    eventually("m2 has replaced the key that was stored in plaintext", || {
        let current = certificate_pem(&cluster, "m2");
        (current != certificate).then_some(()).ok_or(current)
    });
    let before = container_pids_on(&cluster, "s", &["m2"]);
    restart(&cluster, "m2");
    assert!(cluster.ctl("m2", &["info"]).ok().contains("Swarm: locked"));
    for args in [&["node", "ls"][..], &["service", "ls"], &["cluster", "unlock-key"], &["init"]] {
        let error = cluster.ctl("m2", args).failure();
        assert!(error.contains(LOCKED_MESSAGE), "{args:?}: {error}");
    }
    assert!(
        cluster
            .ctl("m2", &["cluster", "leave"])
            .failure()
            .contains("Swarm is encrypted and locked.")
    );
    assert_eq!(
        container_pids_on(&cluster, "s", &["m2"]),
        before,
        "the container should keep running"
    );
    let wrong_key = format!("SWMKEY-1-{}", "A".repeat(43));
    for invalid in [wrong_key.as_str(), "nonsense", ""] {
        let error = ctl_with_input(&cluster, "m2", &["cluster", "unlock"], invalid).failure();
        assert!(error.contains("swarm could not be unlocked: invalid key provided"), "{error}");
    }
    ctl_with_input(&cluster, "m2", &["cluster", "unlock"], &key).ok();
    eventually("m2 is a manager again", || {
        let actual = node_rows(&cluster, "m2");
        let ready = actual.iter().filter(|n| n.contains(" Ready ")).count();
        if ready == 3 { Ok(()) } else { Err(format!("{actual:?}")) }
    });
    assert_eq!(container_pids_on(&cluster, "s", &["m2"]), before);

    // A new unlock key replaces the old one on every manager.
    let locks = ["m1", "m2", "m3"].map(|node| read_lock_file(&cluster, node));
    let new_key = cluster.ctl("m3", &["cluster", "unlock-key", "--rotate", "-q"]).ok();
    for (node, before) in ["m1", "m2", "m3"].iter().zip(&locks) {
        wait_locked(&cluster, node, before);
    }
    restart(&cluster, "m3");
    let error = ctl_with_input(&cluster, "m3", &["cluster", "unlock"], &key).failure();
    assert!(error.contains("invalid key provided"), "{error}");
    ctl_with_input(&cluster, "m3", &["cluster", "unlock"], &new_key).ok();
    leave_without_key(&cluster, "m2");

    // Without autolock, a manager starts without the key.
    eventually("autolock is disabled", || {
        let updated = cluster.ctl("m1", &["cluster", "update", "--autolock=false"]);
        if updated.code == Some(0) { Ok(()) } else { Err(updated.stderr) }
    });
    eventually("m1 stores its keys unlocked", || {
        let contents = read_lock_file(&cluster, "m1");
        if contents.contains("\"keys\": []") { Ok(()) } else { Err(contents) }
    });
    restart(&cluster, "m1");
    eventually("m1 serves requests", || match node_rows(&cluster, "m1") {
        actual if actual.len() == 3 => Ok(()),
        actual => Err(format!("{actual:?}")),
    });
}

/// Checks that `swarmctl cluster update FLAG` fails, also when it is repeated, until m1 can use its lock
/// file again.
fn update_with_unusable_lock_file(cluster: &Cluster, flag: &str) {
    let path = cluster.state_dir("m1").join("cluster/lock.json");
    let moved_path = path.with_extension("moved");
    std::fs::rename(&path, &moved_path).expect("failed to move the lock file");
    std::fs::create_dir(&path).expect("failed to create a directory");

    for _ in 0..2 {
        let error = cluster.ctl("m1", &["cluster", "update", flag]).failure();
        assert!(error.contains("keep the previous unlock key"), "{error}");
    }

    // This must not suggest that it has undone a pending `--autolock=false`.
    let error = cluster.ctl("m1", &["cluster", "update", "--autolock"]).failure();
    assert!(error.contains("--autolock was not applied"), "{error}");

    std::fs::remove_dir(&path).expect("failed to remove a directory");
    std::fs::rename(&moved_path, &path).expect("failed to restore the lock file");
    eventually("the change is confirmed", || {
        let updated = cluster.ctl("m1", &["cluster", "update", flag]);
        if updated.code == Some(0) { Ok(()) } else { Err(updated.stderr) }
    });
}

#[test]
#[ignore = "needs root"]
fn repeated_update_fails_until_the_change_is_on_disk() {
    let cluster = Cluster::unjoined(1);
    cluster.ctl("m1", &["init", "--autolock"]).ok();

    update_with_unusable_lock_file(&cluster, "--autolock=false");
    restart(&cluster, "m1");
    wait_nodes(&cluster, "m1", &["m1 Ready Leader"]);

    // The restarted manager rewrites its lock file, which must be finished before it is moved.
    cluster.ctl("m1", &["cluster", "update", "--autolock"]).ok();
    cluster.ctl("m1", &["cluster", "update", "--autolock=false"]).ok();

    update_with_unusable_lock_file(&cluster, "--autolock");
    restart(&cluster, "m1");
    assert!(cluster.ctl("m1", &["info"]).ok().contains("Swarm: locked"));
}

#[test]
#[ignore = "needs root"]
fn manager_without_quorum_suggests_unlocking_the_others() {
    let cluster = Cluster::new(2, 0);
    cluster.ctl("m1", &["cluster", "update", "--autolock"]).ok();
    let key = cluster.ctl("m1", &["cluster", "unlock-key", "-q"]).ok();
    for node in ["m1", "m2"] {
        wait_locked(&cluster, node, "");
        restart(&cluster, node);
    }

    ctl_with_input(&cluster, "m1", &["cluster", "unlock"], &key).ok();
    eventually("m1 suggests to unlock m2", || {
        let error = cluster.ctl("m1", &["config", "create", "c", "/etc/hostname"]).failure();
        if error.contains("run 'swarmctl cluster unlock' on it") { Ok(()) } else { Err(error) }
    });

    ctl_with_input(&cluster, "m2", &["cluster", "unlock"], &key).ok();
    eventually("the cluster has a leader", || cluster.leader("m1"));
}

#[test]
#[ignore = "needs root"]
fn snapshot_restores_a_cluster_whose_unlock_key_is_lost() {
    let cluster = Cluster::new(1, 0);
    cluster.ctl("m1", &["cluster", "update", "--autolock"]).ok();
    cluster.ctl("m1", &["secret", "create", "kept", "/etc/hostname"]).ok();
    let (snapshot, recovery_key) = save_snapshot(&cluster, "m1");
    cluster.lab().kill("m1").expect("failed to kill daemon");

    let address = cluster.address("m1");
    let recover = format!(
        "cluster recover --from {} --key-file {} --state-dir {} --advertise-addr {address} \
         --listen-addr {address}:2377 --hostname m1 --yes",
        snapshot.display(),
        recovery_key.display(),
        cluster.state_dir("m1").display()
    );
    let plan = cluster.ctl("m1", &recover.split(' ').collect::<Vec<_>>()).ok();
    assert!(plan.contains("run 'swarmctl cluster unlock-key'"), "{plan}");

    cluster.lab().start("m1").expect("failed to start daemon");
    eventually("m1 starts unlocked", || cluster.leader("m1"));
    let key = cluster.ctl("m1", &["cluster", "unlock-key", "-q"]).ok();
    wait_locked(&cluster, "m1", "");

    restart(&cluster, "m1");
    ctl_with_input(&cluster, "m1", &["cluster", "unlock"], &key).ok();
    eventually("m1 is the leader again", || cluster.leader("m1"));
    assert_eq!(cluster.ctl("m1", &["secret", "ls", "--format", "{{.Name}}"]).ok(), "kept");
}

/// Runs `swarmctl` on m1 with a closed pipe as standard output.
fn ctl_with_closed_stdout(cluster: &Cluster, args: &[&str]) -> Outcome {
    let (reader, writer) = std::io::pipe().expect("failed to create a pipe");
    drop(reader);

    let output = cluster.ctl_command("m1", args).stdout(writer).output();
    Outcome::from_output(format!("{args:?}"), output.expect("failed to run swarmctl"))
}

#[test]
#[ignore = "needs root"]
fn key_takes_effect_only_after_it_was_printed() {
    let cluster = Cluster::unjoined(1);

    let error = ctl_with_closed_stdout(&cluster, &["init", "--autolock"]).failure();
    assert!(error.contains("failed to print the new unlock key"), "{error}");
    assert_not_locked(&cluster);

    ctl_with_closed_stdout(&cluster, &["cluster", "update", "--autolock"]).failure();
    assert_not_locked(&cluster);

    let output = cluster.ctl("m1", &["cluster", "update", "--autolock"]).ok();
    ctl_with_closed_stdout(&cluster, &["cluster", "unlock-key", "--rotate"]).failure();
    assert_eq!(cluster.ctl("m1", &["cluster", "update", "--autolock"]).ok(), "Swarm updated.");

    let key = cluster.ctl("m1", &["cluster", "unlock-key", "-q"]).ok();
    assert!(output.contains(&key), "{output}");
}

#[test]
#[ignore = "needs root"]
fn concurrent_commands_do_not_succeed_with_different_first_keys() {
    let cluster = Cluster::unjoined(1);
    cluster.ctl("m1", &["init"]).ok();
    let enable = || cluster.ctl("m1", &["cluster", "update", "--autolock"]);

    for _ in 0..10 {
        let outcomes = std::thread::scope(|scope| {
            let other = scope.spawn(enable);
            [enable(), other.join().expect("thread should not panic")]
        });

        let key = cluster.ctl("m1", &["cluster", "unlock-key", "-q"]).ok();
        for outcome in outcomes {
            let has_other_key = outcome.stdout.contains("SWMKEY") && !outcome.stdout.contains(&key);
            assert_eq!(outcome.code != Some(0), has_other_key, "{outcome:?}");
        }

        cluster.ctl("m1", &["cluster", "update", "--autolock=false"]).ok();
    }
}

#[test]
#[ignore = "needs root"]
fn init_with_autolock_and_demotion_removes_keys() {
    let cluster = Cluster::unjoined(3);
    let output = cluster.ctl("m1", &["init", "--autolock"]).ok();
    let key = cluster.ctl("m1", &["cluster", "unlock-key", "-q"]).ok();
    assert!(output.contains(&format!("    {key}\n")), "{output}");
    wait_locked(&cluster, "m1", "");
    let token = cluster.ctl("m1", &["cluster", "join-token", "-q", "manager"]).ok();
    for node in ["m2", "m3"] {
        cluster.ctl(node, &["join", "--token", &token, &cluster.address("m1")]).ok();
        wait_locked(&cluster, node, "");
    }
    cluster.ctl("m1", &["node", "demote", "m3"]).ok();
    eventually("m3 is a worker without keys", || {
        let files = ["store.key", "recovery.key", "raft"];
        let remaining: Vec<&str> = files
            .into_iter()
            .filter(|name| cluster.state_dir("m3").join("cluster").join(name).exists())
            .collect();
        if remaining.is_empty() { Ok(()) } else { Err(format!("{remaining:?}")) }
    });
    restart(&cluster, "m3");
    eventually("m3 is active without an unlock key", || {
        let info = cluster.ctl("m3", &["info"]);
        if info.stdout.contains("Swarm: active") { Ok(()) } else { Err(format!("{info:?}")) }
    });
}
