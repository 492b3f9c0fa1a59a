//! Applies [`swarm_api::container::safe_defaults`] to a new standalone container.

use swarm_api::DockerSocket;
use swarm_api::container::docker_socket;
use swarm_api::container::safe_defaults::{NET_RAW, lists_net_raw};
use swarm_engine::{ContainerSpec, MountKind};
use swarm_standalone::host_config::NetworkMode;

use super::mounts::is_docker_socket;

/// Restricts `spec`, whose mounts are resolved, unless it asks for the access explicitly.
pub fn apply(spec: &mut ContainerSpec, network: &NetworkMode) {
    if mounts_socket_only_read_only(spec) {
        // The daemon checks this label on each connection from the container.
        let label = spec.labels.entry(docker_socket::LABEL.into());
        label.or_insert_with(|| docker_socket::as_str(DockerSocket::ReadOnly).into());
    }

    let is_decided =
        spec.privileged || lists_net_raw(&spec.cap_add) || lists_net_raw(&spec.cap_drop);
    if *network == NetworkMode::Host && !is_decided {
        spec.cap_drop.push(NET_RAW.into());
    }
}

fn mounts_socket_only_read_only(spec: &ContainerSpec) -> bool {
    let mut is_mounted = false;
    for mount in &spec.mounts {
        if let MountKind::Bind { source, read_only, .. } = &mount.kind
            && is_docker_socket(mount.options.requested_source.as_ref().unwrap_or(source))
        {
            if !read_only {
                return false;
            }
            is_mounted = true;
        }
    }
    is_mounted
}
