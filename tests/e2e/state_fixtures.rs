//! The daemon loads the state directories of earlier versions. See
//! `tests/fixtures/state/README.md`.

use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Cluster, Outcome, eventually, get, workspace};

/// Replaces the state directory `$1` with the archive `$2`, and substitutes this lab's paths.
const RESTORE_SCRIPT: &str = r#"
    rm -rf "$1" && mkdir "$1"
    tar -C "$1" --extract --xattrs --xattrs-include='*' --numeric-owner --file "$2"
    find "$1" -name '*.json' -type f -exec sed -i "s|@STATE_DIR@|$1|g; s|@CGROUP@|$3|g" {} +"#;

#[test]
#[ignore = "needs root"]
fn every_fixture_loads() {
    let files = std::fs::read_dir(workspace().join("tests/fixtures/state"));
    let files = files.expect("failed to list fixtures").flatten().map(|file| file.path());
    let archives: Vec<PathBuf> =
        files.filter(|path| path.extension().is_some_and(|extension| extension == "gz")).collect();
    assert!(!archives.is_empty(), "no fixtures found");
    for archive in archives {
        eprintln!("--- fixture {}", archive.display());
        let cluster = restore(&archive);
        check_stack(&cluster);
        check_containers(&cluster);
        check_history_and_updates(&cluster);
    }
}

fn restore(archive: &Path) -> Cluster {
    let cluster = Cluster::unjoined(1);
    let pid = cluster.lab().start("m1").expect("daemon should be running");
    let command_line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"));
    let command_line = command_line.expect("failed to read the daemon's arguments");
    let cgroup = command_line.split('\0').skip_while(|arg| *arg != "--cgroup-parent").nth(1);
    cluster.lab().stop("m1").expect("failed to stop daemon");
    let mut script = Command::new("sh");
    script.args(["-ec", RESTORE_SCRIPT, "restore"]).arg(cluster.state_dir("m1")).arg(archive);
    Outcome::run(script.arg(cgroup.expect("lab should set a cgroup parent"))).ok();
    cluster.lab().start("m1").expect("failed to start daemon");
    cluster
}

/// Waits until a `swarmctl` command prints `expected`.
fn wait_output(cluster: &Cluster, command: &str, expected: &str) {
    let args: Vec<&str> = command.split(' ').collect();
    eventually(&format!("{command} prints {expected}"), || {
        let outcome = cluster.ctl("m1", &args);
        if outcome.stdout.contains(expected) { Ok(()) } else { Err(format!("{outcome:?}")) }
    });
}

fn check_stack(cluster: &Cluster) {
    let files = "exec shop_web.1 /busybox cat /marker /run/secrets/password /settings";
    wait_output(cluster, files, "image-content\nsecret-contentconfig-content");
    eventually("the published port serves the volume", || {
        let response = get(&cluster.address("m1"), 8080)?;
        if response.contains("volume-content") { Ok(()) } else { Err(response) }
    });
    wait_output(cluster, "network ls", "shop_backend");
    wait_output(cluster, "node inspect --format {{.Spec.Labels.zone}} m1", "a");
}

fn check_containers(cluster: &Cluster) {
    let files = "exec standalone /busybox cat /written /notes/file";
    wait_output(cluster, files, "layer-content\nnotes-content");
    wait_output(cluster, "network inspect local", "standalone");
    wait_output(cluster, "logs exited", "log-content");
}

fn check_history_and_updates(cluster: &Cluster) {
    let environment = "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env}} agent";
    wait_output(cluster, environment, "REVISION=2");
    cluster.ctl("m1", &["service", "rollback", "--detach", "agent"]).ok();
    wait_output(cluster, environment, "REVISION=1");
    cluster.ctl("m1", &["stack", "inspect", "shop"]).ok();
}
