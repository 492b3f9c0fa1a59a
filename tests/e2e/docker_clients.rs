//! Unmodified third-party Docker tools, run against a cluster as if it were a Docker swarm.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;
use support::{BackgroundProcess, Cluster, Terminal, eventually, fetch, find_tool};
use tempfile::TempDir;

/// Traefik's published port.
const TRAEFIK_PORT: u16 = 8089;
/// The dynamic loader. Traefik needs no libraries, but is a position-independent executable.
const LOADER: &str = if cfg!(target_arch = "aarch64") {
    "/lib/ld-linux-aarch64.so.1"
} else {
    "/lib64/ld-linux-x86-64.so.2"
};
/// Port that Prometheus listens on, in the network namespace of a task.
const PROMETHEUS_PORT: u16 = 9090;

/// Returns the `DOCKER_HOST` value for m1.
fn docker_host(cluster: &Cluster) -> String {
    format!("unix://{}", cluster.docker_socket("m1").display())
}

/// Returns service flags that configure Traefik to route `NAME.test` to the service.
fn traefik_flags(name: &str) -> String {
    format!(
        "--network net --label traefik.enable=true \
         --label 'traefik.http.routers.{name}.rule=Host(`{name}.test`)' \
         --label traefik.http.services.{name}.loadbalancer.server.port=80"
    )
}

#[test]
#[ignore = "needs root, traefik"]
fn traefik_routes_by_labels_and_tracks_changes() {
    let traefik = find_tool("traefik");
    let cluster = Cluster::with_busybox(1, 0);
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_web("one", &traefik_flags("one"));
    let create = format!(
        "swarmctl service create -d --name front --network net --publish {TRAEFIK_PORT}:80 \
         --mount type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock,readonly \
         --mount type=bind,source={},target=/traefik,readonly \
         --mount type=bind,source={LOADER},target={LOADER},readonly \
         busybox /traefik --entrypoints.web.address=:80 \
         --providers.swarm.endpoint=unix:///var/run/docker.sock --providers.swarm.network=net \
         --providers.swarm.exposedbydefault=false --providers.swarm.refreshseconds=1 \
         --global.checknewversion=false --global.sendanonymoususage=false",
        traefik.display()
    );
    cluster.shell("m1", &create).ok();
    let address = cluster.address("m1");
    let request = |name: &str| fetch(&address, TRAEFIK_PORT, &format!("{name}.test/"));
    let wait_for_backends = |tasks: usize, name: &str| {
        let mut backends = BTreeSet::new();
        eventually(&format!("{tasks} tasks of {name} respond"), || {
            backends.insert(request(name)?);
            if backends.len() == tasks { Ok(()) } else { Err(format!("{backends:?}")) }
        });
    };
    wait_for_backends(1, "one");
    cluster.shell("m1", "swarmctl service scale -d one=3").ok();
    wait_for_backends(3, "one");
    cluster.create_web("two", &traefik_flags("two"));
    wait_for_backends(1, "two");
    cluster.shell("m1", "swarmctl service rm one").ok();
    eventually("the removed service returns 404", || match request("one") {
        Err(response) if response.contains(" 404 ") => Ok(()),
        response => Err(format!("{response:?}")),
    });
}

/// Returns a Prometheus configuration that discovers all roles at a short interval.
fn prometheus_config(cluster: &Cluster) -> String {
    let host = docker_host(cluster);
    let job = |role| {
        format!(
            "- job_name: {role}\n  dockerswarm_sd_configs:\n  \
             - {{host: '{host}', role: {role}, port: 80, refresh_interval: 1s}}\n"
        )
    };
    let jobs = ["tasks", "services", "nodes"].map(job).concat();
    format!("global: {{scrape_interval: 1s}}\nscrape_configs:\n{jobs}")
}

/// Returns the role, name and health of each discovered target.
fn active_targets(response: &str) -> Vec<String> {
    let response: Value = serde_json::from_str(response).expect("Prometheus should return JSON");
    let targets =
        response["data"]["activeTargets"].as_array().expect("activeTargets should be an array");
    let mut descriptions: Vec<String> = targets.iter().map(describe_target).collect();
    descriptions.sort();
    descriptions
}

fn describe_target(target: &Value) -> String {
    let labels = &target["discoveredLabels"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let role = text(&labels["job"]);
    if role == "nodes" {
        // Node targets have no listener, so their health is ignored.
        return format!("nodes {}", text(&labels["__meta_dockerswarm_node_hostname"]));
    }
    let name = text(&labels["__meta_dockerswarm_service_name"]);
    format!("{role} {name} {}", text(&target["health"]))
}

#[test]
#[ignore = "needs root, prometheus"]
fn prometheus_discovers_and_scrapes_swarm_targets() {
    let prometheus = find_tool("prometheus/prometheus");
    let cluster = Cluster::with_busybox(1, 0);
    cluster.shell("m1", "swarmctl network create net").ok();
    let serve = "mkdir /w; echo visits 1 > /w/metrics; exec httpd -f -p 80 -h /w";
    let create = format!(
        "swarmctl service create -d --name web --network net --replicas 2 --stop-signal KILL \
         busybox sh -c '{serve}'"
    );
    cluster.shell("m1", &create).ok();
    cluster.wait_running("m1", "web", 2);
    let dir = TempDir::new().expect("failed to create temp directory");
    std::fs::write(dir.path().join("config.yml"), prometheus_config(&cluster))
        .expect("failed to write config");
    let mut command = Command::new(prometheus);
    command.args(["--config.file=config.yml", "--storage.tsdb.path=data"]);
    command.arg(format!("--web.listen-address=127.0.0.1:{PROMETHEUS_PORT}"));
    command.current_dir(dir.path());
    // Run Prometheus in a task's network namespace so that it can reach the other tasks.
    let container = cluster.wait_container("web", "m1");
    let _running = container.in_netns(|| BackgroundProcess::start(&mut command));
    let expected = ["nodes m1", "services web up", "tasks web up", "tasks web up"];
    eventually("Prometheus scrapes all targets", || {
        let url = "localhost/api/v1/targets?state=active";
        let response = container.in_netns(|| fetch("127.0.0.1", PROMETHEUS_PORT, url))?;
        let targets = active_targets(&response);
        if targets == expected { Ok(()) } else { Err(format!("{targets:?}\n{response}")) }
    });
}

#[test]
#[ignore = "needs root, sen"]
fn sen_lists_task_container_and_shows_logs() {
    let python = find_tool("sen/bin/python");
    let cluster = Cluster::with_busybox(1, 0);
    // The list shows the command, which therefore must not contain the expected output.
    let script = "echo hello 'world'; sleep 1000";
    cluster.create_service("m1", &["--name", "web", "busybox", "sh", "-c", script]);
    cluster.wait_running("m1", "web", 1);
    let home = TempDir::new().expect("failed to create temp directory");
    let mut command = Command::new(&python);
    command.arg(python.with_file_name("sen")).env("LC_ALL", "C.UTF-8");
    command.env("HOME", home.path()).env_remove("XDG_CACHE_HOME").env("TERM", "xterm");
    let mut terminal = Terminal::run(command.env("DOCKER_HOST", docker_host(&cluster)));
    terminal.wait_for("web.1.");
    terminal.type_keys("l");
    terminal.wait_for("hello world");
}
