//! Unmodified docker-compose v1, run with typical projects on a host that is not part of a cluster.
//! The projects are in the `docker_compose` directory.

use std::path::PathBuf;

use support::docker::DockerCli;
use support::{Cluster, Outcome, eventually, find_tool, get, workspace};

/// A host with the busybox image and docker-compose connected to it.
struct Host {
    cluster: Cluster,
    docker: DockerCli,
    python: PathBuf,
}

impl Host {
    fn new() -> Self {
        let python = find_tool("docker-compose/bin/python");
        let cluster = Cluster::unjoined(1);
        cluster.load_busybox("m1");
        let docker = DockerCli::for_node(&cluster, "m1");
        Self { cluster, docker, python }
    }

    /// Runs `docker-compose LINE` for a project.
    fn compose(&self, project: &str, line: &str) -> Outcome {
        let line = format!("{} -m compose {line}", self.python.display());
        let mut command = self.docker.shell_command(&line);
        command.current_dir(workspace().join("tests/e2e/docker_compose").join(project));
        Outcome::run(&mut command)
    }

    /// Waits until `port` on the host serves `page`.
    fn wait_for_page(&self, port: u16, page: &str) {
        eventually(&format!("port {port} serves {page:?}"), || {
            match get(&self.cluster.address("m1"), port)? {
                body if body == page => Ok(()),
                other => Err(other),
            }
        });
    }

    /// Lists all containers, volumes and custom networks.
    fn list_resources(&self) -> String {
        let all = "docker ps -aq; docker volume ls -q; docker network ls -qf type=custom";
        self.docker.shell(all).ok()
    }
}

#[test]
#[ignore = "needs root, docker, docker-compose"]
fn deploys_recreates_and_removes_web_and_database() {
    let host = Host::new();
    let compose = |line: &str| host.compose("shop", line);
    compose("up -d").ok();
    host.wait_for_page(8080, "first\n");
    eventually("the database is healthy", || match compose("ps").ok() {
        output if output.contains("Up (healthy)") => Ok(()),
        output => Err(output),
    });
    let logs = compose("logs --no-color web").ok();
    assert!(logs.contains("web_1  | serves"), "{logs}");
    let outcome = compose("exec -T web wget -qO- http://db:5432/rows");
    assert_eq!((outcome.code, &*outcome.stdout), (Some(0), "first\n"));
    assert_eq!(compose("exec -T web sh -c 'exit 4'").code, Some(4));
    assert_eq!(compose("run --rm --no-deps -T web echo once").ok(), "once");

    // Only changed services are recreated, and they keep their volumes.
    assert!(compose("up -d").stderr.contains("shop_web_1 is up-to-date"));
    compose("up -d --force-recreate").ok();
    host.wait_for_page(8080, "first\n");
    compose("restart").ok();
    host.wait_for_page(8080, "first\n");
    compose("down").ok();
    assert_eq!(host.list_resources(), "shop_rows");
    compose("up -d").ok();
    compose("down -v").ok();
    assert_eq!(host.list_resources(), "");
}

#[test]
#[ignore = "needs root, docker, docker-compose"]
fn reads_settings_from_files_and_publishes_ports() {
    let host = Host::new();
    let compose = |line: &str| host.compose("settings", line);
    compose("up -d").ok();
    host.wait_for_page(8081, "hello from here\n");
    assert_eq!(compose("port app 80").ok(), "0.0.0.0:8081");
    assert!(compose("port --protocol udp app 53").ok().starts_with("0.0.0.0:"));
    assert_eq!(compose("exec -T app cat /host/app.env").ok(), "GREETING=hello");
    compose("exec -T app ping -c 1 -w 9 friend").ok();
    compose("stop").ok();
    assert!(get(&host.cluster.address("m1"), 8081).is_err());
    compose("start").ok();
    host.wait_for_page(8081, "hello from here\n");
    compose("down").ok();
    assert_eq!(host.list_resources(), "");
}

#[test]
#[ignore = "needs root, docker, docker-compose"]
fn supports_network_modes_restarts_and_scaling() {
    let host = Host::new();
    let compose = |line: &str| host.compose("modes", line);
    compose("up -d --scale worker=3").ok();
    eventually("every service has logged its expected lines", || {
        let logs = compose("logs --no-color").ok();
        let count = |line: &str| logs.lines().filter(|entry| entry.ends_with(line)).count();
        let counts = [count("| m1"), count("| lo"), count("| works")];
        // One service failed and was restarted once.
        if counts == [1, 2, 3] { Ok(()) } else { Err(logs) }
    });
    assert_eq!(compose("exec -T sidecar hostname").ok(), "m1");
    compose("up -d --scale worker=1").ok();
    assert_eq!(compose("ps -q worker").ok().lines().count(), 1);
    compose("kill").ok();
    compose("rm -f").ok();
    compose("down").ok();
    assert_eq!(host.list_resources(), "");
}

#[test]
#[ignore = "needs root, docker, docker-compose"]
fn builds_services_from_their_directories() {
    let host = Host::new();
    let compose = |line: &str| host.compose("built", line);
    compose("build").ok();
    assert_eq!(compose("run --rm -T page").ok(), "composed");
    assert_eq!(compose("run --rm -T other").ok(), "other");
    compose("up -d --build").ok();
    compose("down --rmi all").ok();
    assert_eq!(host.list_resources(), "");
}
