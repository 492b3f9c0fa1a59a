//! The rules that admit or reject a version, before and after the finalization of an upgrade. The
//! versions are copies of one build. `last_release` tests that different builds work together.

use std::fs;
use std::path::Path;
use std::process::Command;

use support::{
    Cluster, DEFAULT_TIMEOUT, Outcome, StampedBinaries, binary, eventually, write_executable,
};
use swarm_api::cluster::version::MinorVersion;

const HOSTS: [&str; 2] = ["m1", "w1"];
const FINALIZE: &[&str] = &["cluster", "upgrade", "finalize"];

/// A daemon that runs the program which the link `installed` next to its state directory points to.
const LAUNCHER: &str = r#"#!/bin/sh
installed=${2%/*}/installed
[ ! -e "$installed" ] || exec "$(readlink "$installed")" "$@"
exec @DEFAULT@ "$@"
"#;

#[test]
#[ignore = "needs root"]
fn finalization_needs_every_node_and_excludes_the_old_version() {
    let old_version = MinorVersion::of_binary();
    let new_version = old_version.next();
    let old = binary("swarmd");
    let next = StampedBinaries::new(&format!("{new_version}.0"));
    let new = next.path("swarmd");

    let launcher = LAUNCHER.replace("@DEFAULT@", &old.to_string_lossy());
    let launcher_dir = tempfile::tempdir_in("/var/tmp").unwrap();
    write_executable(&launcher_dir.path().join("swarmd"), launcher.as_bytes());
    let cluster = Cluster::with_binaries(1, 1, launcher_dir.path());

    check_client_is_rejected(&cluster, new_version.next());

    // The manager is old, and then the worker.
    install(&cluster, "w1", &new, new_version);
    assert_contains(&cluster.ctl("m1", FINALIZE).failure(), "node w1");
    install(&cluster, "w1", &old, old_version);
    install(&cluster, "m1", &new, new_version);
    assert_contains(&cluster.ctl("m1", FINALIZE).failure(), "node w1");

    install(&cluster, "w1", &new, new_version);
    cluster.ctl("m1", FINALIZE).ok();
    for host in HOSTS {
        eventually("the node records the cluster version", || {
            let recorded = fs::read_to_string(cluster.state_dir(host).join("cluster/version"));
            let recorded = recorded.map_err(|error| error.to_string())?;
            if recorded.trim() == new_version.to_string() { Ok(()) } else { Err(recorded) }
        });
    }

    let remedy = format!("install swarmd {new_version}");
    check_snapshot_is_rejected(&cluster, &remedy);
    for host in HOSTS {
        assert_contains(&start_without_changes(&cluster, host, &old), &remedy);
    }
    check_without_recorded_version(&cluster, &old, &new, &remedy);
}

/// Checks that a client of `version`, which is two ahead, can only show the versions.
fn check_client_is_rejected(cluster: &Cluster, version: MinorVersion) {
    let skipped = StampedBinaries::client(&format!("{version}.0"));
    let error = run_client(cluster, &skipped.path("swarmctl"), "service ls").failure();
    assert_contains(&error, "only one minor version");
    assert_eq!(error.lines().count(), 1, "{error}");

    let versions = run_client(cluster, &skipped.path("swarmctl"), "version").ok();
    assert_contains(&versions, swarm_api::cluster::version::binary());
}

/// Checks that the old version cannot restore a snapshot of the finalized cluster.
fn check_snapshot_is_rejected(cluster: &Cluster, remedy: &str) {
    let dir = tempfile::tempdir().unwrap();
    let [snapshot, key_file, state_dir] =
        ["snapshot", "key", "state"].map(|name| dir.path().join(name).display().to_string());
    cluster.ctl("m1", &["cluster", "snapshot", "save", "--quiet", &snapshot]).ok();
    let output = cluster.ctl("m1", &["cluster", "snapshot", "key"]).ok();
    let key = output.split_whitespace().find(|word| word.starts_with("SWMSNAP-")).unwrap();
    fs::write(&key_file, key).unwrap();

    let mut recover = Command::new(binary("swarmctl"));
    recover.args(["cluster", "recover", "--yes", "--advertise-addr", "127.0.0.1"]);
    recover.args(["--from", &snapshot, "--key-file", &key_file, "--state-dir", &state_dir]);
    assert_contains(&Outcome::run(&mut recover).failure(), remedy);
    assert!(!Path::new(&state_dir).join("cluster").exists());
}

/// Checks the nodes as if they had crashed before they recorded the finalization.
fn check_without_recorded_version(cluster: &Cluster, old: &Path, new: &Path, remedy: &str) {
    for host in HOSTS {
        fs::remove_file(cluster.state_dir(host).join("cluster/version")).unwrap();
    }

    // The manager finds the version in its store.
    link(cluster, "m1", old);
    let log_path = cluster.lab().log_path("m1").unwrap();
    fs::write(&log_path, "").unwrap();
    cluster.lab().start("m1").unwrap();
    let last_line = eventually("the old manager exits", || {
        let log = fs::read_to_string(&log_path).unwrap();
        let line = log.lines().find(|line| line.contains("swarmd exited with an error"));
        line.map(str::to_owned).ok_or_else(|| log.clone())
    });
    assert_contains(&last_line, remedy);
    assert!(!last_line.contains("recover"), "{last_line}");
    restart(cluster, "m1", new);

    // The worker is rejected by the manager, and cannot join again either.
    restart(cluster, "w1", old);
    eventually("the manager rejects the worker", || {
        let status = inspect_node(cluster, "w1", "{{.Status.State}} {{.Status.Message}}");
        if status.starts_with("down") && status.contains(remedy) { Ok(()) } else { Err(status) }
    });

    cluster.ctl("w1", &["cluster", "leave", "--force"]).ok();
    let token = cluster.ctl("m1", &["cluster", "join-token", "--quiet", "worker"]).ok();
    let join = cluster.ctl("w1", &["join", "--token", token.trim(), &cluster.address("m1")]);
    assert_contains(&join.failure(), remedy);
}

/// Replaces the daemon of `host`, and waits until the manager knows its version.
fn install(cluster: &Cluster, host: &str, swarmd: &Path, version: MinorVersion) {
    restart(cluster, host, swarmd);
    wait_for_node(cluster, host, version);
}

fn restart(cluster: &Cluster, host: &str, swarmd: &Path) {
    cluster.lab().stop(host).unwrap();
    link(cluster, host, swarmd);
    cluster.lab().start(host).unwrap();
    cluster.lab().wait_ready(host, DEFAULT_TIMEOUT).unwrap();
}

fn link(cluster: &Cluster, host: &str, swarmd: &Path) {
    let link = cluster.state_dir(host).with_file_name("installed");
    let _ = fs::remove_file(&link);
    std::os::unix::fs::symlink(swarmd, link).unwrap();
}

fn wait_for_node(cluster: &Cluster, host: &str, version: MinorVersion) {
    eventually(&format!("{host} is ready with version {version}"), || {
        let format = "{{.Status.State}} {{.Description.Engine.EngineVersion}}";
        let status = inspect_node(cluster, host, format);
        if status.starts_with(&format!("ready {version}.")) { Ok(()) } else { Err(status) }
    });
}

fn inspect_node(cluster: &Cluster, host: &str, format: &str) -> String {
    cluster.ctl("m1", &["node", "inspect", "--format", format, host]).stdout
}

/// Stops the daemon of `host`, and returns the error with which `swarmd` fails to start. Checks that
/// it changes no file.
fn start_without_changes(cluster: &Cluster, host: &str, swarmd: &Path) -> String {
    let list_files = || {
        let mut find = Command::new("find");
        Outcome::run(find.arg(cluster.state_dir(host)).args(["-printf", "%p %s %T@\n"])).ok()
    };
    cluster.lab().stop(host).unwrap();
    link(cluster, host, swarmd);

    let before = list_files();
    let lab = cluster.lab();
    let started = lab.start(host).and_then(|_| lab.wait_ready(host, DEFAULT_TIMEOUT));
    let error = started.expect_err("the daemon should not start").to_string();
    assert_eq!(list_files(), before);
    error
}

fn run_client(cluster: &Cluster, swarmctl: &Path, args: &str) -> Outcome {
    let mut client = Command::new(swarmctl);
    client.env("SWARM_HOST", cluster.lab().socket_url("m1").unwrap());
    Outcome::run(client.args(args.split(' ')))
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected {expected:?} in: {text}");
}
