//! Jobs: completion, retries, waiting, and ordering relative to other services.

use support::{Cluster, Outcome, eventually_within};
use tempfile::TempDir;

const CREATE_JOB: &str = "swarmctl service create --mode replicated-job --restart-delay 100ms";

#[test]
#[ignore = "needs root"]
fn create_waits_for_job_and_propagates_failure() {
    let cluster = Cluster::with_busybox(1, 1);
    let sum = format!("{CREATE_JOB} --name sum --replicas 4 --max-concurrent 2 busybox true");
    let output = cluster.shell("m1", &sum).ok();
    assert!(output.contains("job progress: 4 out of 4 complete"), "{output}");
    assert!(output.ends_with("job complete"), "{output}");
    let list = "swarmctl service ls --format '{{.Mode}} {{.Replicas}}'";
    assert_eq!(cluster.shell("m1", list).ok(), "replicated job 0/2 (4/4 completed)");
    let failing =
        format!("{CREATE_JOB} --name bad --restart-max-attempts 1 busybox sh -c 'exit 3'");
    let failed = cluster.shell("m1", &failing);
    assert_ne!(failed.code, Some(0), "{failed:?}");
    assert!(failed.stderr.contains("bad.1: task: non-zero exit (3)"), "{failed:?}");
    let before = cluster.shell("m1", "swarmctl service ps -q --no-trunc sum").ok();
    let output = cluster.shell("m1", "swarmctl service update --force sum").ok();
    assert!(output.ends_with("job complete"), "{output}");
    let after = cluster.shell("m1", "swarmctl service ps -q --no-trunc sum").ok();
    assert_eq!(after.lines().count(), 4);
    assert!(after.lines().all(|task| !before.contains(task)), "{before} {after}");
}

#[test]
#[ignore = "needs root"]
fn scheduled_job_runs_when_due() {
    let cluster = Cluster::with_busybox(1, 0);
    let tick = format!("{CREATE_JOB} --name tick --schedule '* * * * *' busybox true");
    cluster.shell("m1", &tick).ok();
    let list = "swarmctl service ls --format '{{.Replicas}}'";
    assert_eq!(cluster.shell("m1", list).ok(), "0/1 (0/1 completed)");
    // The next run is up to a minute away, plus startup time.
    eventually_within(std::time::Duration::from_secs(90), "the first run completes", || {
        let replicas = cluster.shell("m1", list).ok();
        if replicas == "0/1 (1/1 completed)" { Ok(()) } else { Err(replicas) }
    });
}

/// Stack in which the app depends on a migration job, which depends on a healthy database.
const SHOP_STACK: &str = r#"
services:
  app:
    image: busybox
    command: ["sleep", "1000"]
    stop_signal: SIGKILL
    environment: {RELEASE: "${RELEASE}"}
    volumes: ["state:/state"]
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy: {update_config: {monitor: 10ms}}
  db:
    image: busybox
    command: ["sh", "-c", "sleep 1; touch /up; exec sleep 1000"]
    stop_signal: SIGKILL
    healthcheck: {test: ["CMD", "test", "-e", "/up"], interval: 200ms, retries: 50}
    deploy: {update_config: {monitor: 10ms}}
  migrate:
    image: busybox
    command: ["sh", "-c", "echo ${RELEASE} >>/state/log; exit ${CODE:-0}"]
    environment: {RELEASE: "${RELEASE}"}
    volumes: ["state:/state"]
    depends_on: {db: {condition: service_healthy}}
    deploy: {restart_policy: {max_attempts: 1, delay: 100ms}}
volumes:
  state: {}
"#;

#[test]
#[ignore = "needs root"]
fn stack_respects_dependencies_on_deploy_and_update() {
    let cluster = Cluster::with_busybox(1, 0);
    let dir = TempDir::new().expect("failed to create temp directory");
    std::fs::write(dir.path().join("compose.yaml"), SHOP_STACK)
        .expect("failed to write compose.yaml");
    let deploy = |environment: &str| {
        let line = format!("{environment} swarmctl stack deploy -c compose.yaml shop");
        Outcome::run(cluster.shell_command("m1", &line).current_dir(dir.path()))
    };
    let output = deploy("RELEASE=1").ok();
    assert!(output.contains("waiting for shop_db to be healthy"), "{output}");
    assert!(output.contains("shop_migrate: job complete"), "{output}");
    let app = |node: &str| cluster.wait_container("shop_app", node);
    let release = || {
        let environment = app("m1").run("tr '\\0' '\\n' </proc/1/environ").ok();
        environment.lines().find(|line| line.starts_with("RELEASE=")).unwrap_or("").to_owned()
    };
    assert_eq!(app("m1").run("cat /state/log").ok(), "1");
    deploy("RELEASE=2").ok();
    assert_eq!(app("m1").run("cat /state/log").ok(), "1\n2");
    assert_eq!(release(), "RELEASE=2");
    let before = app("m1").task;
    let failed = deploy("RELEASE=3 CODE=1");
    assert_ne!(failed.code, Some(0), "{failed:?}");
    assert!(failed.stderr.contains("shop_app: dependency shop_migrate failed"), "{failed:?}");
    assert_eq!(app("m1").task, before, "the running task should be untouched");
    let versions = "swarmctl service history --format '{{.Revision}} {{.Changed}}' shop_app";
    assert_eq!(cluster.shell("m1", versions).ok(), "3 Env\n2 Env\n1");
    cluster.shell("m1", "swarmctl service rollback --to 1 shop_app").ok();
    assert_eq!(release(), "RELEASE=1");
}
