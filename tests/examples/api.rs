//! Measures the memory of the socket keeper (`swarmd-sockets`) and the Docker API latency of large
//! lists: all services in a cluster and all containers on a node. Prints one tab-separated line per
//! metric (name, unit, values) for `cargo xtask bench api`. Requires root and the binaries in
//! `SWARM_BIN_DIR`. Optional arguments override the number of services and containers.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "benchmarks panic on failure")]

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use support::docker::Docker;
use support::{Cluster, eventually_within};

const DEFAULT_SERVICE_COUNT: usize = 1_000;
const DEFAULT_CONTAINER_COUNT: usize = 500;
/// Number of requests per list.
const REQUESTS_PER_LIST: usize = 30;
/// Timeout for all containers to start.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Creates a network with enough addresses for all containers.
const CREATE_NETWORK: &str = "swarmctl network create --subnet 10.64.0.0/16 net";

fn main() {
    let mut sizes = std::env::args().skip(1).map(|arg| arg.parse().expect("expected a number"));
    let services = sizes.next().unwrap_or(DEFAULT_SERVICE_COUNT);
    let containers = sizes.next().unwrap_or(DEFAULT_CONTAINER_COUNT);
    let cluster = Cluster::with_busybox(1, 0);
    let docker = Docker::new(&cluster.docker_socket("m1"));
    println!("socket keeper memory\tMB\t{:.2}", keeper_memory_mb(&cluster));
    cluster.shell("m1", CREATE_NETWORK).ok();
    cluster.create_idle("many", &format!("--network net --replicas {containers}"));
    for number in 1..services {
        let response =
            docker.post("/services/create", &service_spec(number)).expect("request should succeed");
        assert_eq!(response.status, 201, "{}", response.body);
    }
    eventually_within(START_TIMEOUT, "all containers are running", || {
        match docker.get("/containers/json")?.body.as_array().map_or(0, Vec::len) {
            count if count == containers => Ok(()),
            count => Err(format!("{count} of {containers}")),
        }
    });
    measure(&docker, &format!("list {services} services with their status"), "/services?status=1");
    measure(&docker, &format!("list {containers} containers"), "/containers/json");
}

/// Returns the PSS of the socket keeper on m1, in MB.
fn keeper_memory_mb(cluster: &Cluster) -> f64 {
    let pid = cluster.find_pid("m1", "swarmd-sockets").expect("socket keeper should be running");
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))
        .expect("failed to read smaps_rollup");
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("Pss:"))
        .expect("smaps_rollup should contain Pss");
    let kib: f64 = line.trim().trim_end_matches(" kB").parse().expect("expected a size in KiB");
    kib * 1024.0 / 1e6
}

/// Returns the spec of a typical stack service with zero replicas.
fn service_spec(number: usize) -> Value {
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

/// Prints the latency of each request in milliseconds.
fn measure(docker: &Docker, label: &str, path: &str) {
    let time_request = |_| {
        let start = Instant::now();
        let response = docker.get_raw(path).expect("request should succeed");
        let millis = start.elapsed().as_secs_f64() * 1000.0;
        assert!(response.starts_with("HTTP/1.0 200 "), "{response}");
        format!("{millis:.1}")
    };
    let times: Vec<String> = (0..REQUESTS_PER_LIST).map(time_request).collect();
    println!("{label}\tms\t{}", times.join(","));
}
