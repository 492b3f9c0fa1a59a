//! The logs and images of earlier deployments, which a node keeps within the size of its disk.

mod qualification;

use std::path::Path;

use support::{Cluster, eventually};

const STACK: &str = r#"
services:
  web:
    build: .
    init: true
    command: [sh, -c, 'echo "Version $$(cat /version): Access denied"; echo ready; exec sleep 9999']
    deploy:
      placement: {constraints: [node.hostname==m1]}
      update_config: {monitor: 1ms}
"#;

/// Deploys `count` versions of a service, each with a new layer of `megabytes`.
fn deploy_versions(cluster: &Cluster, dir: &Path, count: u32, megabytes: u32) {
    let dockerfile = format!(
        "FROM busybox\nCOPY version /\nRUN head -c {megabytes}000000 /dev/urandom > /node_modules\n"
    );
    std::fs::write(dir.join("Dockerfile"), dockerfile).unwrap();
    std::fs::write(dir.join("compose.yaml"), STACK).unwrap();

    let file = dir.join("compose.yaml").display().to_string();
    for version in 1..=count {
        std::fs::write(dir.join("version"), version.to_string()).unwrap();
        cluster.ctl("m1", &["stack", "deploy", "-c", &file, "app"]).ok();
    }
}

/// Checks that the first version's error is found, and that the oldest revision still runs.
fn check_logs_and_rollback(cluster: &Cluster, count: u32) {
    let search = |command: &str, name: &str| {
        cluster.ctl("m1", &[command, "logs", "--search", "version 1: access", name])
    };
    for found in [search("service", "app_web"), search("stack", "app")] {
        assert!(found.stdout.starts_with("app_web.1.") && found.stderr.is_empty(), "{found:#?}");
        assert!(found.stdout.ends_with("| Version 1: Access denied\n"), "{found:#?}");
        assert_eq!(found.stdout.lines().count(), 1, "{found:#?}");
    }

    let oldest = (count - 9).to_string();
    cluster.ctl("m1", &["stack", "rollback", "--to", &oldest, "app"]).ok();
    assert_eq!(cluster.ctl("m1", &["exec", "app_web", "cat", "/version"]).ok(), oldest);
}

#[test]
#[ignore = "needs root"]
fn deployments_fit_on_a_small_disk_and_keep_their_logs_and_builds() {
    // Without collection, the layers alone take 280 MB.
    const COUNT: u32 = 20;
    let cluster = Cluster::with_network(3, 0, &["--disk-size", "300"]);
    let dir = tempfile::tempdir().unwrap();
    deploy_versions(&cluster, dir.path(), COUNT, 7);
    check_logs_and_rollback(&cluster, COUNT);

    cluster.ctl("m1", &["service", "scale", "app_web=0"]).ok();
    eventually("a service without tasks has all its logs", || {
        let logs = cluster.ctl("m2", &["service", "logs", "--raw", "app_web"]).stdout;
        let runs = logs.lines().filter(|line| *line == "ready").count();
        if runs == COUNT as usize + 1 { Ok(()) } else { Err(logs) }
    });

    // No service has used this build when its node is lost.
    let context = dir.path().display().to_string();
    std::fs::write(dir.path().join("Dockerfile"), "FROM busybox\nCOPY version /spare\n").unwrap();
    cluster.ctl("m1", &["build", "-t", "unused:1", &context]).ok();
    eventually("m2 has a copy of the build", || {
        let images = cluster.ctl("m2", &["image", "ls", "--format", "{{.Repository}}"]).stdout;
        if images.lines().any(|name| name == "unused") { Ok(()) } else { Err(images) }
    });
    cluster.ctl("m1", &["image", "tag", "busybox", "loaded:1"]).ok();
    let file = dir.path().join("loaded.yaml");
    std::fs::write(&file, "services: {web: {image: loaded:1, deploy: {replicas: 0}}}").unwrap();
    let deploy = ["stack", "deploy", "-d", "-c", &file.display().to_string(), "loaded"];
    cluster.ctl("m1", &deploy).ok();

    cluster.lab().kill("m1").unwrap();
    eventually("m1 is down", || {
        let nodes = cluster.ctl("m2", &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
        if nodes.stdout.contains("m1 Down") { Ok(()) } else { Err(nodes.stdout) }
    });

    let outdated = cluster.ctl("m2", &deploy);
    assert_eq!(outdated.code, Some(1), "{outdated:?}");
    assert!(outdated.stderr.contains("--resolve-image changed"), "{outdated:?}");
    cluster.ctl("m2", &[&deploy[..], &["--resolve-image", "changed"]].concat()).ok();

    // The tag may have moved in m1's last seconds, so the error offers the copy by its digest.
    let pinned = eventually("the spare copy is offered", || {
        let create = ["service", "create", "-d", "--name", "by-tag", "unused:1"];
        let error = cluster.ctl("m2", &create).stderr;
        let pinned = error.split([' ', ')']).find(|word| word.starts_with("unused:1@sha256:"));
        if let Some(pinned) = pinned {
            return Ok(pinned.to_owned());
        }
        cluster.ctl("m2", &["service", "rm", "by-tag"]);
        Err(error)
    });
    let script = "echo spare $(cat /spare); exec sleep 9999";
    cluster.create_service("m2", &["--name", "late", &pinned, "sh", "-c", script]);
    cluster.wait_logged("m2", "late", &format!("spare {COUNT}"));
    let incomplete = cluster.ctl("m2", &["service", "logs", "app_web"]).stderr;
    assert!(incomplete.contains("node m1 is not available"), "{incomplete}");
}

#[test]
#[ignore = "needs root"]
fn follow_keeps_earlier_tasks_and_expired_logs_are_reported() {
    let cluster = Cluster::with_flags(1, 0, "--log-retention 1s");
    let script = "while true; do echo tick $SLOT; usleep 200000; done";
    let flags = ["--name", "s", "--stop-grace-period", "1ms", "--env", "SLOT={{.Task.Slot}}"];
    cluster.create_service("m1", &[&flags[..], &["busybox", "sh", "-c", script]].concat());
    cluster.wait_logged("m1", "s", "tick 1");

    // The first task must still be followed after the second one has started on its node.
    let follow = "timeout 60 swarmctl service logs --raw --follow s | { read first; \
                  swarmctl service scale --detach s=2 > /dev/null; \
                  n=0; while read line; do case $n:$line in \
                  5:*1) echo $line; break;; 5:*) ;; *2) n=$((n + 1));; esac; done; }";
    assert_eq!(cluster.shell("m1", follow).ok(), "tick 1");

    cluster.ctl("m1", &["service", "scale", "s=0"]).ok();
    eventually("the logs have expired", || match cluster.ctl("m1", &["service", "logs", "s"]) {
        logs if logs.stdout.is_empty() && logs.stderr.contains("have expired") => Ok(()),
        logs => Err(logs.stderr),
    });
    let recent = cluster.ctl("m1", &["service", "logs", "--since", "1ms", "s"]);
    assert_eq!(recent.stderr, "");
}
