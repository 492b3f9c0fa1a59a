//! Disaster recovery: forcing a new cluster from the last manager and restoring snapshots. Also
//! covers key rotation.

mod autolock;

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use support::{Cluster, Outcome, binary, eventually};

/// Returns `hostname status manager-status` for every node.
fn node_rows(cluster: &Cluster, node: &str) -> Vec<String> {
    let format = "{{.Hostname}} {{.Status}} {{.ManagerStatus}}";
    let output = cluster.ctl(node, &["node", "ls", "--format", format]);
    output.stdout.lines().map(|line| line.trim_end().to_owned()).collect()
}

fn wait_nodes(cluster: &Cluster, node: &str, expected: &[&str]) {
    eventually(&format!("{node} lists {expected:?}"), || {
        let mut actual = node_rows(cluster, node);
        actual.sort();
        if actual == expected { Ok(()) } else { Err(format!("{actual:?}")) }
    });
}

/// Runs `swarmctl` with `input` as standard input.
fn ctl_with_input(cluster: &Cluster, node: &str, args: &[&str], input: &str) -> Outcome {
    let mut command = cluster.ctl_command(node, args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("failed to start swarmctl");
    let mut stdin = child.stdin.take().expect("stream should be piped");
    // The command may exit before reading its input.
    let _ = writeln!(stdin, "{input}");
    drop(stdin);
    let output = child.wait_with_output().expect("failed to wait for swarmctl");
    Outcome::from_output(format!("{args:?}"), output)
}

/// Runs the node's daemon with additional `flags` until it exits, for at most 12 seconds.
fn run_daemon(cluster: &Cluster, node: &str, flags: &str) -> Outcome {
    let (swarmd, state) = (binary("swarmd"), cluster.state_dir(node));
    let address = cluster.address(node);
    let line = format!(
        "timeout -s TERM 12 {} --state-dir {} --run-dir /run/swarmd --hostname {node} \
         --listen-addr {address}:2377 --advertise-addr {address} \
         --host unix:///run/swarmd/swarmd.sock {flags}",
        swarmd.display(),
        state.display()
    );
    cluster.run_on_host(node, &line)
}

/// Returns the PIDs of the service's containers on the specified nodes.
fn container_pids_on(cluster: &Cluster, service: &str, nodes: &[&str]) -> BTreeSet<u32> {
    let all = cluster.service_containers(service).into_iter();
    all.filter(|c| nodes.contains(&c.node.as_str())).map(|c| c.pid).collect()
}

/// Creates a secret, a config and a global service.
fn populate(cluster: &Cluster, tasks: usize) {
    cluster.ctl("m1", &["secret", "create", "s3", "/etc/hostname"]).ok();
    cluster.ctl("m1", &["config", "create", "c3", "/etc/hostname"]).ok();
    let flags = ["--name", "s", "--mode", "global", "--secret", "s3", "--config", "c3"];
    cluster.create_service("m1", &[&flags[..], &["busybox", "sleep", "1000"]].concat());
    cluster.wait_running("m1", "s", tasks);
}

/// Asserts that `node` lists all objects created by [`populate`].
fn assert_populated(cluster: &Cluster, node: &str) {
    assert_eq!(cluster.ctl(node, &["secret", "ls", "--format", "{{.Name}}"]).ok(), "s3");
    assert_eq!(cluster.ctl(node, &["config", "ls", "--format", "{{.Name}}"]).ok(), "c3");
    let services = cluster.ctl(node, &["service", "ls", "--format", "{{.Name}}"]).ok();
    assert!(services.lines().any(|name| name == "s"), "{services}");
}

/// Starts the service `db` with a managed volume on w1, and returns the PID of its container.
fn start_stateful(cluster: &Cluster) -> BTreeSet<u32> {
    cluster.create_idle("db", "--mount src=db,dst=/data --constraint node.hostname==w1");
    cluster.wait_running("m1", "db", 1);
    container_pids_on(cluster, "db", &["w1"])
}

/// Waits until the output of `volume ls` contains `text`.
fn wait_volume_status(cluster: &Cluster, node: &str, text: &str) {
    eventually(&format!("volume ls prints {text:?}"), || {
        let volumes = cluster.ctl(node, &["volume", "ls"]).ok();
        if volumes.contains(text) { Ok(()) } else { Err(volumes) }
    });
}

/// Simulates the permanent loss of a manager: kills and disconnects it, and deletes its cluster
/// state.
fn destroy_manager(cluster: &Cluster, node: &str) {
    cluster.lab().kill(node).expect("failed to kill daemon");
    cluster.lab().disconnect(node).expect("failed to partition node");
    let state = cluster.state_dir(node).join("cluster");
    std::fs::remove_dir_all(state).expect("failed to remove cluster state");
}

#[test]
#[ignore = "needs root"]
fn force_new_cluster_keeps_state_and_containers() {
    let cluster = Cluster::with_busybox(3, 1);
    populate(&cluster, 4);
    let before = container_pids_on(&cluster, "s", &["m3", "w1"]);
    assert_eq!(before.len(), 2);
    let stateful = start_stateful(&cluster);
    destroy_manager(&cluster, "m1");
    destroy_manager(&cluster, "m2");
    let error = cluster.ctl("m3", &["node", "ls"]).failure();
    assert!(error.contains("the cluster has no leader"), "{error}");

    let error = cluster.ctl("w1", &["init", "--force-new-cluster"]).failure();
    assert!(error.contains("this node is a worker"), "{error}");
    let output = cluster.ctl("m3", &["init", "--force-new-cluster"]).ok();
    assert!(output.starts_with("Swarm initialized: current node ("), "{output}");
    wait_nodes(&cluster, "m3", &["m1 Down", "m2 Down", "m3 Ready Leader", "w1 Ready"]);
    assert_populated(&cluster, "m3");
    assert_eq!(
        container_pids_on(&cluster, "s", &["m3", "w1"]),
        before,
        "containers should have kept running"
    );
    // Load the image again. Only m1 had the tag, because a node does not tag the images that it
    // fetches for tasks.
    cluster.load_busybox("m3");
    // The manager has a quorum again, and the worker has reconnected to it.
    cluster.create_service("m3", &["--name", "new", "--replicas", "2", "busybox", "sleep", "1000"]);
    cluster.wait_running("m3", "new", 2);

    wait_volume_status(&cluster, "m3", "has not reconnected");
    let error = cluster.ctl("m3", &["node", "rm", "m1"]).failure();
    assert!(error.contains("may have newer data of volume db"), "{error}");
    cluster.ctl("m3", &["node", "rm", "--force", "m1", "m2"]).ok();
    let confirmation = "--label-add swarm.unconfirmed-recovery=false";
    wait_volume_status(&cluster, "m3", confirmation);

    // A tool that replaces the labels must not confirm the recovery by accident.
    let removal =
        cluster.shell("m3", "swarmctl node update --label-rm swarm.unconfirmed-recovery m3");
    assert!(removal.code == Some(1) && removal.stderr.contains(confirmation), "{}", removal.stderr);
    cluster.shell("m3", &format!("swarmctl node update {confirmation} m3")).ok();
    wait_volume_status(&cluster, "m3", " available");
    assert_eq!(container_pids_on(&cluster, "db", &["w1"]), stateful);
}

#[test]
#[ignore = "needs root"]
fn recovery_on_an_outdated_manager_does_not_destroy_newer_writes() {
    let cluster = Cluster::new(3, 0);
    let (_, key) = save_snapshot(&cluster, "m1");
    cluster.lab_command("kill", &["m3"]).ok();
    cluster.shell("m1", "echo data | swarmctl config create newer -").ok();
    cluster.lab_command("stop", &["m1", "m2"]).ok();

    cluster.lab_command("start", &["m3"]).ok();
    cluster.ctl("m3", &["init", "--force-new-cluster"]).ok();
    cluster.ctl("m3", &["config", "inspect", "newer"]).failure();

    cluster.lab_command("start", &["m1"]).ok();
    eventually("m1 has become a worker", || {
        let error = cluster.ctl("m1", &["node", "ls"]).stderr;
        if error.contains("this node is a worker") { Ok(()) } else { Err(error) }
    });

    cluster.lab_command("stop", &["m1", "m3"]).ok();
    let address = cluster.address("m3");
    let recover = format!(
        "swarmctl cluster recover --yes --from {}/cluster/last-state/* --key-file {} \
         --advertise-addr {address} --listen-addr {address}:2377 --state-dir {} --hostname m3",
        cluster.state_dir("m1").display(),
        key.display(),
        cluster.state_dir("m3").display()
    );
    cluster.shell("m3", &recover).ok();
    cluster.lab_command("start", &["m3"]).ok();
    cluster.ctl("m3", &["config", "inspect", "newer"]).ok();
}

#[test]
#[ignore = "needs root"]
fn daemon_force_new_cluster_flag_applies_once() {
    let cluster = Cluster::with_busybox(3, 1);
    populate(&cluster, 4);
    for node in ["m1", "m2", "m3", "w1"] {
        cluster.lab().kill(node).expect("failed to kill daemon");
    }
    let before = container_pids_on(&cluster, "s", &["m3", "w1"]);
    let worker = run_daemon(&cluster, "w1", "--force-new-cluster");
    assert!(worker.stderr.contains("this node is a worker"), "{worker:?}");
    let first = run_daemon(&cluster, "m3", "--force-new-cluster");
    assert!(first.stderr.contains("this manager is now the leader"), "{first:?}");
    let second = run_daemon(&cluster, "m3", "--force-new-cluster");
    assert_eq!(second.code, Some(1), "{second:?}");
    assert!(second.stderr.contains("already been forced into a new cluster"), "{second:?}");

    cluster.lab().start("m3").expect("failed to start daemon");
    cluster.lab().start("w1").expect("failed to start daemon");
    eventually("m3 is the leader", || match cluster.leader("m3") {
        Ok(leader) if leader == "m3" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_populated(&cluster, "m3");
    // A former manager rejoins as a worker, and its tasks keep running.
    cluster.lab().start("m1").expect("failed to start daemon");
    wait_nodes(&cluster, "m3", &["m1 Ready", "m2 Down", "m3 Ready Leader", "w1 Ready"]);
    assert!(before.is_subset(&container_pids_on(&cluster, "s", &["m1", "m3", "w1"])));
    eventually("m1 reports that it is a worker", || {
        let error = cluster.ctl("m1", &["node", "ls"]).stderr;
        if error.contains("this node is a worker") { Ok(()) } else { Err(error) }
    });
    cluster.ctl("m3", &["node", "promote", "m1"]).ok();
    eventually("m1 is a manager again", || {
        let actual = node_rows(&cluster, "m3");
        if actual.contains(&"m1 Ready Reachable".to_owned()) {
            Ok(())
        } else {
            Err(format!("{actual:?}"))
        }
    });
}

/// Saves a cluster snapshot and its key to separate files, and returns both paths.
fn save_snapshot(cluster: &Cluster, node: &str) -> (PathBuf, PathBuf) {
    let dir =
        cluster.state_dir(node).parent().expect("state directory should have a parent").to_owned();
    let (file, key) = (dir.join("saved"), dir.join("key"));
    let text = cluster.ctl(node, &["cluster", "snapshot", "key", "-q"]).ok();
    std::fs::write(&key, text).expect("failed to write key");
    let name = file.display().to_string();
    let output = cluster.ctl(node, &["cluster", "snapshot", "save", &name]).ok();
    assert!(output.contains("SWMSNAP-1-"), "{output}");
    (file, key)
}

#[test]
#[ignore = "needs root"]
fn snapshot_restores_on_empty_node_and_worker_reconnects() {
    let cluster = Cluster::with_busybox(1, 1);
    populate(&cluster, 2);
    start_stateful(&cluster);
    let old_manager = cluster.ctl("m1", &["node", "inspect", "self", "--format", "{{.ID}}"]).ok();
    let (file, key) = save_snapshot(&cluster, "m1");
    let (name, key) = (file.display().to_string(), key.display().to_string());
    let mode = std::fs::metadata(&file).expect("snapshot file should exist").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let error = cluster.ctl("m1", &["cluster", "snapshot", "save", &name]).failure();
    assert!(error.contains("already exists: choose another name or use --force"), "{error}");
    cluster.ctl("m1", &["config", "create", "later", "/etc/hostname"]).ok();
    let before = container_pids_on(&cluster, "s", &["w1"]);

    cluster.lab().kill("m1").expect("failed to kill daemon");
    let state = cluster.state_dir("m1");
    std::fs::remove_dir_all(state.join("cluster")).expect("failed to remove cluster state");
    let (state, address) = (state.display().to_string(), cluster.address("m1"));
    let listen = format!("{address}:2377");
    let recover = ["cluster", "recover", "--from", &name, "--advertise-addr", &address];
    let node_flags = ["--listen-addr", &listen, "--state-dir", &state, "--hostname", "m1"];
    let run_recover =
        |args: &[&str]| cluster.ctl("m1", &[&recover[..], &node_flags[..], args].concat());
    let plan = run_recover(&["--key-file", &key, "--dry-run"]).ok();
    for expected in ["Recover cluster", "index", "all changes after", "a new node", "1 secrets"] {
        assert!(plan.contains(expected), "{expected}: {plan}");
    }
    let error = run_recover(&["--key-file", &key]).stderr;
    assert!(error.contains("pass --yes"), "{error}");
    assert!(
        !std::path::Path::new(&state).join("cluster").exists(),
        "no state should have been created yet"
    );
    run_recover(&["--key-file", &key, "--yes"]).ok();
    cluster.lab().start("m1").expect("failed to start daemon");
    eventually("the worker has reconnected", || {
        let actual = node_rows(&cluster, "m1");
        let ready = actual.contains(&"w1 Ready".to_owned());
        if ready { Ok(()) } else { Err(format!("{actual:?}")) }
    });
    assert_populated(&cluster, "m1");
    assert_eq!(
        container_pids_on(&cluster, "s", &["w1"]),
        before,
        "the container should have kept running"
    );
    let error = run_recover(&["--key-file", &key, "--yes"]).failure();
    assert!(error.contains("swarmd is already running on"), "{error}");

    // The former manager could have received the volume after the snapshot.
    wait_volume_status(&cluster, "m1", "has not reconnected");
    eventually("the stateful task has stopped", || {
        let pids = container_pids_on(&cluster, "db", &["w1"]);
        if pids.is_empty() { Ok(()) } else { Err(format!("{pids:?}")) }
    });
    cluster.ctl("m1", &["node", "rm", "--force", &old_manager]).ok();
    cluster.wait_running("m1", "db", 1);
}

#[test]
#[ignore = "needs root"]
fn volume_follows_a_node_that_joined_after_the_snapshot() {
    let cluster = Cluster::with_busybox(1, 2);
    let shell = |line: &str| cluster.shell("m1", line).ok();
    let join = shell("swarmctl cluster join-token worker | grep -o 'swarmctl join .*'");
    cluster.ctl("w2", &["cluster", "leave"]).ok();
    shell("swarmctl node rm --force w2");
    start_stateful(&cluster);
    shell("swarmctl service update -d --constraint-rm node.hostname==w1 db");
    let (file, key) = save_snapshot(&cluster, "m1");

    cluster.shell("w2", &join).ok();
    wait_nodes(&cluster, "m1", &["m1 Ready Leader", "w1 Ready", "w2 Ready"]);
    shell("swarmctl volume move db w2 && swarmctl exec db sh -c 'echo newer > /data/file'");
    for node in ["m1", "w1", "w2"] {
        cluster.lab().kill(node).expect("failed to kill daemon");
    }

    let address = cluster.address("m1");
    shell(&format!(
        "swarmctl cluster recover --yes --from {} --key-file {} --advertise-addr {address} \
         --listen-addr {address}:2377 --state-dir {} --hostname m1",
        file.display(),
        key.display(),
        cluster.state_dir("m1").display()
    ));
    for node in ["m1", "w1"] {
        cluster.lab().start(node).expect("failed to start daemon");
    }
    wait_nodes(&cluster, "m1", &["m1 Ready Leader", "w1 Ready", "w2 Down"]);

    // The recovered state cannot tell whether w2 was removed since.
    cluster.lab().start("w2").expect("failed to start daemon");
    let log_path = cluster.lab().log_path("w2").expect("node should exist");
    eventually("the manager has denied w2", || {
        let log = std::fs::read_to_string(&log_path).expect("failed to read log");
        if log.contains("to admit it, run") { Ok(()) } else { Err(log) }
    });
    wait_volume_status(&cluster, "m1", "node w2 joined after the recovered state");

    shell("swarmctl node update --availability active w2");
    eventually("the task has the data of w2", || {
        let outcome = cluster.ctl("m1", &["exec", "db", "cat", "/data/file"]);
        if outcome.stdout.trim() == "newer" { Ok(()) } else { Err(outcome.stderr) }
    });
}

#[test]
#[ignore = "needs root"]
fn snapshot_inspect_shows_contents_and_rejects_corruption() {
    let cluster = Cluster::new(1, 0);
    cluster.ctl("m1", &["secret", "create", "s3", "/etc/hostname"]).ok();
    let (file, key) = save_snapshot(&cluster, "m1");
    let (name, key) = (file.display().to_string(), key.display().to_string());
    let inspect = ["cluster", "snapshot", "inspect"];
    let output = cluster.ctl("m1", &[&inspect[..], &["--key-file", &key, &name]].concat()).ok();
    for expected in ["Snapshot of cluster", "index", "term", "1 secrets", "1 nodes", "m1 ("] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    // The key can be read from standard input or from the node's state directory.
    let text = std::fs::read_to_string(&key).expect("failed to read key");
    ctl_with_input(&cluster, "m1", &[&inspect[..], &[&name]].concat(), &text).ok();
    let state = cluster.state_dir("m1").display().to_string();
    let flags = ["--state-dir", &state, "--format", "json", &name];
    let json = cluster.ctl("m1", &[&inspect[..], &flags].concat()).ok();
    assert!(json.contains("\"secrets\":1"), "{json}");

    let new_key = cluster.ctl("m1", &["cluster", "snapshot", "key", "--rotate", "-q"]).ok();
    let error =
        ctl_with_input(&cluster, "m1", &[&inspect[..], &[&name]].concat(), &new_key).failure();
    assert!(error.contains("snapshot is encrypted with key"), "{error}");
    let error = cluster.ctl("m1", &[&inspect[..], &[&name]].concat()).failure();
    assert!(error.contains("recovery key is required"), "{error}");
    let mut bytes = std::fs::read(&file).expect("failed to read snapshot");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, bytes).expect("failed to write corrupted snapshot");
    let flags = ["--key-file", &key, &name];
    let error = cluster.ctl("m1", &[&inspect[..], &flags].concat()).failure();
    assert!(error.contains("snapshot is corrupted"), "{error}");
    let flags = ["--key-file", &key, "/etc/hostname"];
    let error = cluster.ctl("m1", &[&inspect[..], &flags].concat()).failure();
    assert!(error.contains("file is not a swarm snapshot"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn recovers_from_state_directory_and_keeps_backup() {
    let cluster = Cluster::with_busybox(3, 0);
    populate(&cluster, 3);
    for node in ["m1", "m2", "m3"] {
        cluster.lab().kill(node).expect("failed to kill daemon");
    }
    let before = container_pids_on(&cluster, "s", &["m2"]);
    let (state, address) = (cluster.state_dir("m2").display().to_string(), cluster.address("m2"));
    let listen = format!("{address}:2377");
    let recover = ["cluster", "recover", "--from", &state, "--advertise-addr", &address];
    let node_flags = ["--listen-addr", &listen, "--state-dir", &state, "--hostname", "m2"];
    let run_recover =
        |args: &[&str]| cluster.ctl("m2", &[&recover[..], &node_flags[..], args].concat());
    let plan = run_recover(&["--dry-run"]).ok();
    for expected in ["none on this manager", "an existing node", "will rejoin as workers"] {
        assert!(plan.contains(expected), "{expected}: {plan}");
    }
    let output = run_recover(&["--yes"]).ok();
    assert!(output.contains("The previous state was moved to"), "{output}");
    let backups =
        std::fs::read_dir(&state).expect("failed to read state directory").filter_map(|e| e.ok());
    let backups =
        backups.filter(|e| e.file_name().to_string_lossy().starts_with("cluster.before-"));
    assert_eq!(backups.count(), 1);
    cluster.lab().start("m2").expect("failed to start daemon");
    eventually("m2 is the leader", || match cluster.leader("m2") {
        Ok(leader) if leader == "m2" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_populated(&cluster, "m2");
    cluster.lab().start("m1").expect("failed to start daemon");
    wait_nodes(&cluster, "m2", &["m1 Ready", "m2 Ready Leader", "m3 Down"]);
    assert_eq!(
        container_pids_on(&cluster, "s", &["m2"]),
        before,
        "the container should have kept running"
    );
}

#[test]
#[ignore = "needs root"]
fn automatic_snapshots_respect_retention_limit() {
    let cluster = Cluster::new(1, 0);
    let flags =
        ["cluster", "update", "--auto-snapshot-interval", "1s", "--auto-snapshot-keep", "2"];
    assert_eq!(cluster.ctl("m1", &flags).ok(), "Swarm updated.");
    let list = || cluster.ctl("m1", &["cluster", "snapshot", "ls", "-q"]).ok();
    let mut seen = BTreeSet::new();
    for n in 0..3 {
        cluster.ctl("m1", &["config", "create", &format!("c{n}"), "/etc/hostname"]).ok();
        eventually("a new snapshot is saved", || {
            let all: BTreeSet<String> = list().lines().map(str::to_owned).collect();
            if all.is_subset(&seen) {
                return Err(format!("{all:?}"));
            }
            seen.extend(all);
            Ok(())
        });
    }
    assert_eq!(list().lines().count(), 2, "the oldest snapshot should have been deleted");
    let state = cluster.state_dir("m1").display().to_string();
    let inspect = ["cluster", "snapshot", "inspect", "--state-dir", &state];
    eventually("the newest snapshot contains all configs", || {
        let newest = list().lines().next().expect("a snapshot should exist").to_owned();
        let output = cluster.ctl("m1", &[&inspect[..], &[&newest]].concat());
        if output.stdout.contains("3 configs") { Ok(()) } else { Err(format!("{output:?}")) }
    });
    let error = cluster.ctl("m1", &["cluster", "update", "--auto-snapshot-keep", "0"]).failure();
    assert!(error.contains("between 1 and 1000, got 0"), "{error}");
}

/// Reads the node's store key file: an 8-byte key number followed by the data keys.
fn data_keys(cluster: &Cluster, node: &str) -> Vec<u8> {
    std::fs::read(cluster.state_dir(node).join("cluster/store.key"))
        .expect("failed to read store keys")
}

#[test]
#[ignore = "needs root"]
fn data_key_rotation_preserves_state_and_containers() {
    let cluster = Cluster::with_busybox(3, 0);
    populate(&cluster, 3);
    let hosts = ["m1", "m2", "m3"];
    let before = hosts.map(|node| data_keys(&cluster, node));
    cluster.ctl("m2", &["cluster", "update", "--rotate-data-keys"]).ok();
    for (node, before) in hosts.iter().zip(&before) {
        eventually(&format!("{node} has only the new key"), || {
            let keys = data_keys(&cluster, node);
            let is_new_key = keys.get(8..).is_some_and(|key| !before.ends_with(key));
            if keys.len() == 40 && is_new_key {
                Ok(())
            } else {
                Err(format!("{} bytes", keys.len()))
            }
        });
    }
    let before = container_pids_on(&cluster, "s", &["m1"]);
    for node in hosts {
        restart(&cluster, node);
    }
    eventually("all nodes are ready", || {
        let actual = node_rows(&cluster, "m1");
        let ready = actual.iter().filter(|n| n.contains(" Ready ")).count();
        if ready == 3 { Ok(()) } else { Err(format!("{actual:?}")) }
    });
    assert!(cluster.ctl("m1", &["service", "ls"]).ok().contains(" s "));
    assert!(
        container_pids_on(&cluster, "s", &["m1"]).is_superset(&before),
        "the container should have kept running"
    );
}

fn restart(cluster: &Cluster, node: &str) {
    cluster.lab().stop(node).expect("failed to stop daemon");
    cluster.lab().start(node).expect("failed to start daemon");
    cluster.lab().wait_ready(node, Duration::from_secs(60)).expect("daemon should become ready");
}
