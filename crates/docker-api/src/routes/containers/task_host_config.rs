//! `HostConfig` values of task containers, which have no create request to echo.

use swarm_api::Task;
use swarm_api::container::mount::Type;
use swarm_docker_types::container::HostConfig;
use swarm_docker_types::non_empty;
use swarm_docker_types::spec::mount::Mount;
use swarm_docker_types::wire::Mirror;
use swarm_engine::{ContainerSpec, MountKind};

/// Adds the settings that come from the service spec. `task` is `None` if the task is no longer
/// assigned to this node.
pub fn apply(config: &mut HostConfig, spec: &ContainerSpec, task: Option<&Task>) {
    let hosts = spec.hosts.iter().map(|(address, name)| format!("{name}:{address}"));
    config.extra_hosts = non_empty::<Vec<_>>(hosts.collect());
    // As in Docker with `userns-remap`, the empty mode selects the daemon's default.
    config.userns_mode = if spec.users.is_some() { "" } else { "host" }.into();

    let Some(requested) = task.and_then(|task| task.spec.as_ref()?.container.as_ref()) else {
        return;
    };
    config.init = requested.init;
    config.mounts = requested.mounts.iter().map(|requested| mount(requested, spec)).collect();
    if let Some(dns) = &requested.dns {
        config.dns = non_empty(dns.nameservers.clone());
        config.dns_search = non_empty(dns.search.clone());
        config.dns_options = non_empty(dns.options.clone());
    }
}

/// Converts a mount of the service. The name of a volume can be a template, so it is taken from the
/// container.
fn mount(requested: &swarm_api::Mount, spec: &ContainerSpec) -> Mount {
    let mut mount = requested.clone();
    let actual = spec.mounts.iter().find(|actual| actual.target.as_os_str() == &*requested.target);
    if requested.r#type() == Type::Volume
        && !requested.source.is_empty()
        && let Some(MountKind::Volume { name, .. }) = actual.map(|actual| &actual.kind)
    {
        mount.source.clone_from(name);
    }
    Mount::from_api(&mount)
}
