//! Compatibility with Docker Engine 28.5.2, with one module per area. [`commands`] compares
//! `swarmctl` with the `docker` command, and [`responses`] compares the API with recordings.

mod build;
mod commands;
mod containers;
mod create;
mod images;
mod logs;
mod mounts;
mod mounts_host_paths;
mod network;
mod responses;
mod runtime;
mod swarm;
mod waiting;

use support::docker::DockerCli;
use support::{Cluster, Outcome};

/// Starts a host outside a cluster. Returns it with a function that runs `docker LINE`.
pub fn start_host() -> (Cluster, impl Fn(&str) -> Outcome) {
    let cluster = Cluster::unjoined(1);
    cluster.load_busybox("m1");
    let docker = DockerCli::for_node(&cluster, "m1");
    (cluster, move |line: &str| docker.shell(&format!("docker {line}")))
}
