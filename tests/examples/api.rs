//! Measures the memory of the process that keeps the sockets of Docker's API, and how long clients wait for long lists: all
//! services of a cluster, and all containers of a node.
//! Prints a line per figure for `cargo xtask bench api`: its name, unit and values, with tabs between. Needs root, and the
//! programs in `SWARM_BIN_DIR`. Other numbers of services and containers may be given as words.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a measurement ends where it fails")]

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use support::docker::Docker;
use support::{Cluster, eventually_within};

const SERVICES: usize = 1_000;
const CONTAINERS: usize = 500;
/// How often each list is asked for.
const REQUESTS: usize = 30;
/// How long all containers may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// It has addresses for all containers.
const CREATE_NETWORK: &str = "swarmctl network create --subnet 10.64.0.0/16 net";

fn main() {
    let mut sizes = std::env::args().skip(1).map(|arg| arg.parse().expect("a number"));
    let services = sizes.next().unwrap_or(SERVICES);
    let containers = sizes.next().unwrap_or(CONTAINERS);
    let cluster = Cluster::with_busybox(1, 0);
    let docker = Docker::new(&cluster.docker_socket("m1"));
    println!("memory of the process that keeps its sockets\tMB\t{:.2}", keeper_memory_mb(&cluster));
    cluster.shell("m1", CREATE_NETWORK).ok();
    cluster.create_idle("many", &format!("--network net --replicas {containers}"));
    for number in 1..services {
        let response = docker.post("/services/create", &service(number)).expect("an answer");
        assert_eq!(response.status, 201, "{}", response.body);
    }
    eventually_within(START_TIMEOUT, "all containers run", || {
        match docker.get("/containers/json")?.body.as_array().map_or(0, Vec::len) {
            count if count == containers => Ok(()),
            count => Err(format!("{count} of {containers}")),
        }
    });
    measure(&docker, &format!("list {services} services with their status"), "/services?status=1");
    measure(&docker, &format!("list {containers} containers"), "/containers/json");
}

/// The memory of that process on m1.
fn keeper_memory_mb(cluster: &Cluster) -> f64 {
    let process = cluster.process("m1", "swarmd-sockets").expect("it runs");
    let text = std::fs::read_to_string(format!("/proc/{process}/smaps_rollup")).expect("its share");
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:")).expect("its share");
    let kib: f64 = line.trim().trim_end_matches(" kB").parse().expect("a number of KiB");
    kib * 1024.0 / 1e6
}

/// A service as stacks have them, without tasks.
fn service(number: usize) -> Value {
    let name = format!("shop_{number}");
    json!({
        "Name": name,
        "Labels": {
            "com.docker.stack.namespace": "shop",
            "traefik.enable": "true",
            format!("traefik.http.routers.{name}.rule"): format!("Host(`{name}.example.org`)"),
            format!("traefik.http.services.{name}.loadbalancer.server.port"): "8080",
        },
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "busybox:latest",
                "Args": ["sleep", "1000"],
                "Env": ["DATABASE=postgres://db/shop", "CACHE=redis://cache", "LEVEL=info"],
                "Healthcheck": {"Test": ["CMD", "true"], "Interval": 10_000_000_000_u64},
            },
            "Resources": {"Limits": {"MemoryBytes": 64 << 20}},
            "Networks": [{"Target": "net", "Aliases": [format!("alias{number}")]}],
        },
        "Mode": {"Replicated": {"Replicas": 0}},
        "UpdateConfig": {"Parallelism": 1, "Order": "start-first"},
    })
}

/// Prints the milliseconds of each answer.
fn measure(docker: &Docker, label: &str, path: &str) {
    let time = |_| {
        let start = Instant::now();
        let response = docker.get_raw(path).expect("an answer");
        let time = start.elapsed().as_secs_f64() * 1000.0;
        assert!(response.starts_with("HTTP/1.0 200 "), "{response}");
        format!("{time:.1}")
    };
    let times: Vec<String> = (0..REQUESTS).map(time).collect();
    println!("{label}\tms\t{}", times.join(","));
}
