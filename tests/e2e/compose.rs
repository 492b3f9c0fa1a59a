//! Compatibility with stack files written for other clusters.

use std::path::Path;

use support::{Cluster, Outcome};
use tempfile::TempDir;

/// Stack with a container that prints the values it received. `DEVICE` is replaced with a host
/// directory.
const EDGE_CASE_STACK: &str = r#"
version: "3.8"
services:
  app:
    image: busybox
    command:
      - sh
      - -c
      - env | grep _; cat /conf /shared/file; df -k /dev/shm | tail -n 1; sleep 1000
    stop_signal: SIGKILL
    env_file: [{path: app.env, format: raw}]
    environment: {FROM_DOTENV_: , NAME_: 'db.{{"{{ .Extension }}"}}'}
    extra_hosts: ["node.internal:host-gateway"]
    shm_size: 8m
    volumes: ["data:/data", "shared:/shared:ro,z"]
    configs: [{source: conf, target: /conf}]
    deploy: {replicas: 2}
volumes:
  data: {name: "data-{{.Task.Slot}}"}
  shared: {driver_opts: {type: none, o: bind, device: DEVICE}}
configs:
  conf: {file: ./conf.txt, template_driver: golang}
"#;

fn project_dir(compose: &str) -> TempDir {
    let dir = TempDir::new().expect("failed to create temp directory");
    let shared = dir.path().join("shared");
    std::fs::create_dir(&shared).expect("failed to create directory");
    for (name, text) in [
        ("app.env", "PASS_WORD=tiger$Forest9 # '\n"),
        (".env", "FROM_DOTENV_=$apr1$Qx7d$abc\n"),
        ("conf.txt", "slot {{.Task.Slot}} of {{.Service.Name}} has {{env \"PASS_WORD\"}}\n"),
        ("shared/file", "shared\n"),
        (
            "compose.yaml",
            &compose.replace("DEVICE", shared.to_str().expect("path should be valid UTF-8")),
        ),
    ] {
        std::fs::write(dir.path().join(name), text).expect("failed to write file");
    }
    dir
}

fn run_in_dir(cluster: &Cluster, cwd: &Path, line: &str) -> Outcome {
    Outcome::run(cluster.shell_command("m1", line).current_dir(cwd))
}

#[test]
#[ignore = "needs root"]
fn values_volumes_and_templates_survive_deploy_and_config() {
    let cluster = Cluster::with_busybox(1, 0);
    let dir = project_dir(EDGE_CASE_STACK);
    run_in_dir(&cluster, dir.path(), "swarmctl stack deploy -q -c compose.yaml wild").ok();
    for line in [
        "PASS_WORD=tiger$Forest9 # '",
        "FROM_DOTENV_=$apr1$Qx7d$abc",
        "NAME_=db.{{ .Extension }}",
        "slot 1 of wild_app has tiger$Forest9 # '",
        "slot 2 of wild_app has",
        "shared",
        "8192",
    ] {
        cluster.wait_logged("m1", "wild_app", line);
    }
    let volumes = cluster.shell("m1", "swarmctl volume ls -q").ok();
    assert_eq!(volumes, "data-1\ndata-2\nwild_shared");
    let container = &cluster.service_containers("wild_app")[0];
    let entry = container.run("grep node.internal /etc/hosts").ok();
    assert!(entry.starts_with("172.17.0.1"), "{entry}");
    let other_dir = TempDir::new().expect("failed to create temp directory");
    let path = dir.path().join("compose.yaml").display().to_string();
    let line = format!("swarmctl stack config -c {path} | swarmctl stack deploy -q -c - wild");
    let output = run_in_dir(&cluster, other_dir.path(), &line).ok();
    assert!(output.contains("Service wild_app is unchanged"), "{output}");
}

#[test]
#[ignore = "needs root"]
fn volume_mount_failure_is_reported_on_task() {
    let cluster = Cluster::with_busybox(1, 0);
    for (name, options, reason) in [
        ("gone", "volume-opt=type=none,volume-opt=o=bind,volume-opt=device=/no/such", "/no/such"),
        ("odd", "volume-opt=type=nosuchfs,volume-opt=device=x", "nosuchfs is not supported"),
    ] {
        let mount = format!("source={name},target=/data,{options}");
        cluster
            .create_service("m1", &["--name", name, "--mount", &mount, "busybox", "sleep", "1000"]);
        let task = cluster.wait_task_error("m1", name, reason);
        assert!(task.error.contains(&format!("cannot mount volume {name}")), "{task:?}");
    }
    let create = "swarmctl volume create -o type=tmpfs -o device=tmpfs -o o=size=1m fast";
    assert_eq!(cluster.shell("m1", create).ok(), "fast");
    let error = cluster.shell("m1", "swarmctl volume create -o size=1g small").failure();
    assert!(error.contains("invalid option: \"size\""), "{error}");
}

#[test]
#[ignore = "needs root"]
fn manager_errors_include_compose_file_position() {
    let cluster = Cluster::with_busybox(1, 0);
    let text = "services:\n  one: {image: busybox}\n  two:\n    image: busybox\n    \
                deploy: {resources: {limits: {memory: 1m}}}\n  zoo: {image: busybox}\n";
    let dir = TempDir::new().expect("failed to create temp directory");
    std::fs::write(dir.path().join("compose.yaml"), text).expect("failed to write compose.yaml");
    let error =
        run_in_dir(&cluster, dir.path(), "swarmctl stack deploy -c compose.yaml s").failure();
    assert!(error.starts_with("error: compose.yaml:3:3: services.two: invalid memory"), "{error}");
    let text = "services: {one: {image: busybox, external_links: [two]}}\n";
    std::fs::write(dir.path().join("compose.yaml"), text).expect("failed to write compose.yaml");
    for subcommand in ["config -c compose.yaml", "deploy -c compose.yaml s"] {
        let line = format!("swarmctl stack {subcommand} --strict");
        let error = run_in_dir(&cluster, dir.path(), &line).failure();
        assert!(
            error.contains("compose.yaml:1:34: services.one.external_links: ignored"),
            "{error}"
        );
    }
}
