//! The daemon loads the state directories of earlier versions. See
//! `tests/fixtures/state/README.md`.

use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Cluster, Outcome, StampedBinaries, binary, eventually, get, workspace};
use swarm_api::cluster::version::MinorVersion;
use swarm_api::{
    AuditBatch, Certificate, Config, Kind, Network, Node, NotificationTarget, Secret, Service,
    Stack, StackManifest, Task, Volume,
};
use swarm_raft_store::{DataKeys, OfflineReplica, View};

use crate::baseline;

/// Length of the epoch that precedes the keys in `store.key`, in bytes.
const KEY_EPOCH_LEN: usize = 8;

/// Replaces the state directory `$1` with the archive `$2`, and substitutes this lab's paths.
const RESTORE_SCRIPT: &str = r#"
    rm -rf "$1" && mkdir "$1"
    tar -C "$1" --extract --xattrs --xattrs-include='*' --numeric-owner --file "$2"
    find "$1" -name '*.json' -type f -exec sed -i "s|@STATE_DIR@|$1|g; s|@CGROUP@|$3|g" {} +"#;

#[test]
#[ignore = "needs root, curl"]
fn every_fixture_loads() {
    let files = std::fs::read_dir(fixture_dir());
    let files = files.expect("failed to list fixtures").flatten().map(|file| file.path());
    let archives: Vec<PathBuf> =
        files.filter(|path| path.extension().is_some_and(|extension| extension == "gz")).collect();
    assert!(!archives.is_empty(), "no fixtures found");
    for archive in archives {
        eprintln!("--- fixture {}", archive.display());

        // A daemon rejects a cluster that is two versions behind. Old objects nevertheless survive
        // any number of upgrades, so this build must read them, under the version of the fixture.
        let name = archive.file_name().unwrap().to_str().unwrap();
        let version: MinorVersion = name.trim_end_matches(".tar.gz").parse().unwrap();
        let is_too_old = MinorVersion::of_binary().check_runs_in(version).is_err();
        let binaries = is_too_old.then(|| StampedBinaries::new(&format!("{version}.0")));

        let cluster = restore(&archive, binaries.as_ref());
        check_stack(&cluster);
        check_containers(&cluster);
        check_history_and_updates(&cluster);

        // The oldest fixture is from before cluster versions, and has fewer objects.
        if !name.contains("unversioned") {
            check_settings(&cluster);
            check_snapshot(&cluster);
        }
        if version > MinorVersion::FIRST {
            check_accounts(&cluster);
            check_stack_data(&cluster);
        }
    }
}

#[test]
fn fixture_of_the_last_release_has_every_kind() {
    let dir = tempfile::tempdir().unwrap();
    let archive = fixture_dir().join(format!("{}.tar.gz", baseline::version()));
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--file"]).arg(archive).arg("-C").arg(dir.path());
    Outcome::run(tar.args(["./cluster/raft", "./cluster/store.key"])).ok();

    let key_file = std::fs::read(dir.path().join("cluster/store.key")).unwrap();
    let keys = DataKeys::from_bytes(&key_file[KEY_EPOCH_LEN..]).unwrap();
    let store = dir.path().join("cluster/raft/raft");
    assert!(store.join("snapshot").exists(), "the fixture should have a snapshot and a log");
    let view = OfflineReplica::read(&store, &keys).unwrap().view;

    // A kind that is added later becomes required when the next baseline is recorded.
    let mut enums = baseline::schema().file.into_iter().flat_map(|file| file.enum_type);
    let kinds = enums.find(|item| item.name() == "Kind").unwrap().value;
    for kind in kinds.iter().filter(|kind| kind.number() != 0) {
        let count = count_objects(&view, Kind::try_from(kind.number()).unwrap());
        assert!(count > 0, "create a {} in tests/fixtures/state/create.sh", kind.name());
    }
}

fn count_objects(view: &View, kind: Kind) -> usize {
    match kind {
        Kind::Unknown => 0,
        Kind::Node => view.count::<Node>(),
        Kind::Service => view.count::<Service>(),
        Kind::Task => view.count::<Task>(),
        Kind::Network => view.count::<Network>(),
        Kind::Secret => view.count::<Secret>(),
        Kind::Config => view.count::<Config>(),
        Kind::Cluster => view.count::<swarm_api::Cluster>(),
        Kind::AuditBatch => view.count::<AuditBatch>(),
        Kind::Stack => view.count::<Stack>(),
        Kind::StackManifest => view.count::<StackManifest>(),
        Kind::Volume => view.count::<Volume>(),
        Kind::NotificationTarget => view.count::<NotificationTarget>(),
        Kind::Certificate => view.count::<Certificate>(),
        Kind::StackMigration => view.count::<swarm_api::StackMigration>(),
        Kind::StoredClient => view.count::<swarm_api::StoredClient>(),
        Kind::StoredSession => view.count::<swarm_api::StoredSession>(),
        Kind::StoredProvider => view.count::<swarm_api::StoredProvider>(),
        Kind::UsedToken => view.count::<swarm_api::UsedToken>(),
        Kind::Person => view.count::<swarm_api::Person>(),
    }
}

fn fixture_dir() -> PathBuf {
    workspace().join("tests/fixtures/state")
}

fn restore(archive: &Path, binaries: Option<&StampedBinaries>) -> Cluster {
    let cluster = match binaries {
        Some(binaries) => Cluster::with_binaries(1, 0, binaries.dir()),
        None => Cluster::unjoined(1),
    };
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

fn check_settings(cluster: &Cluster) {
    wait_output(cluster, "certificate ls", "shop.test");
    wait_output(cluster, "notification ls", "operations");
    wait_output(cluster, "stack policy inspect team", "team.test");
}

/// Checks that a backup which the version of the fixture has saved is still readable.
fn check_snapshot(cluster: &Cluster) {
    let state_dir = cluster.state_dir("m1");
    let mut inspect = Command::new(binary("swarmctl"));
    inspect.args(["cluster", "snapshot", "inspect", "--state-dir"]).arg(&state_dir);
    Outcome::run(inspect.arg(state_dir.join("saved.snapshot"))).ok();
}

fn check_accounts(cluster: &Cluster) {
    wait_output(cluster, "sso ls", "http://127.0.0.1:9400");

    let sign_in = "curl --silent --show-error --fail --insecure --noproxy localhost \
                   --header 'Origin: https://localhost:8443' --header 'X-Swarm-Page: 1' \
                   --data 'user=admin&password=correct-horse-battery' https://localhost:8443/login";
    eventually("the user signs in", || {
        let outcome = cluster.run_on_host("m1", sign_in);
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });
}

/// Checks the stored variable of the stack, and that its snapshot can still be restored.
fn check_stack_data(cluster: &Cluster) {
    wait_output(cluster, "stack variables --show REGION shop", "north");

    cluster.ctl("m1", &["stack", "rollback", "--data", "--yes", "shop"]).ok();
    wait_output(cluster, "exec shop_web.1 /busybox cat /data/index.html", "snapshot-content");
}
