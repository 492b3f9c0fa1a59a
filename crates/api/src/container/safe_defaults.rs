//! The defaults of a container that give it less than Docker does: a read-only mount of the Docker
//! socket selects read-only access, and the host's network drops `NET_RAW`.
//!
//! An upgrade must not break a service that relies on Docker's behavior. Such a service lacks
//! [`Service::has_safe_defaults`] until its spec no longer depends on them.

use crate::container::docker_socket::{self, is_socket_mount};
use crate::{ContainerSpec, DockerSocket, Service, TaskSpec};

/// The capability with which a process can read and inject the packets of every container on its
/// node, if it is in the host's network.
pub const NET_RAW: &str = "NET_RAW";

impl Service {
    /// Returns the value of [`Service::has_safe_defaults`] after an update of this service.
    pub fn adopts_safe_defaults(&self) -> bool {
        let depends_on_them = |task: &TaskSpec| implies_read_only(task) || implies_no_net_raw(task);
        self.has_safe_defaults || !self.task_spec().is_some_and(depends_on_them)
    }

    /// Returns the Docker API access of a task with `spec`, given the cluster's `default`.
    pub fn docker_socket_for(&self, spec: &TaskSpec, default: DockerSocket) -> DockerSocket {
        let requested = spec.container.as_ref().map(ContainerSpec::docker_socket);
        match docker_socket::resolve(requested.unwrap_or_default(), default) {
            DockerSocket::Full if self.has_safe_defaults && implies_read_only(spec) => {
                DockerSocket::ReadOnly
            }
            access => access,
        }
    }

    /// Returns the value of [`crate::Task::drops_net_raw`] for a task with `spec`.
    pub fn drops_net_raw_for(&self, spec: &TaskSpec) -> bool {
        self.has_safe_defaults && implies_no_net_raw(spec)
    }
}

/// Returns whether `spec` selects no access level, and mounts the Docker socket only read-only.
pub fn implies_read_only(spec: &TaskSpec) -> bool {
    let Some(container) = &spec.container else { return false };
    let mut mounts = container.mounts.iter().filter(|mount| is_socket_mount(mount)).peekable();

    container.docker_socket() == DockerSocket::Default
        && mounts.peek().is_some()
        && mounts.all(|mount| mount.read_only)
}

/// Returns whether `spec` uses the host's network, and neither adds nor drops [`NET_RAW`].
pub fn implies_no_net_raw(spec: &TaskSpec) -> bool {
    let Some(container) = &spec.container else { return false };
    let is_privileged = container.host_access.as_ref().is_some_and(|access| access.privileged);

    spec.networks.iter().any(|network| network.target == "host")
        && !is_privileged
        && !lists_net_raw(&container.cap_add)
        && !lists_net_raw(&container.cap_drop)
}

/// Returns whether a list of capabilities includes [`NET_RAW`], in any spelling or as `ALL`.
pub fn lists_net_raw(capabilities: &[String]) -> bool {
    let mut names = capabilities.iter().map(|name| name.to_ascii_uppercase());
    names.any(|name| name == "ALL" || name.trim_start_matches("CAP_") == NET_RAW)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::mount;
    use crate::{Mount, NetworkAttachmentConfig, ServiceSpec};

    /// Returns a service in the host's network with a read-only mount of the socket.
    fn service(has_safe_defaults: bool, change: impl FnOnce(&mut ContainerSpec)) -> Service {
        let mut socket =
            Mount { source: docker_socket::PATHS[0].into(), read_only: true, ..Mount::default() };
        socket.set_type(mount::Type::Bind);
        let mut container = ContainerSpec { mounts: vec![socket], ..ContainerSpec::default() };
        change(&mut container);

        let networks =
            vec![NetworkAttachmentConfig { target: "host".into(), ..Default::default() }];
        let task = Some(TaskSpec { container: Some(container), networks, ..TaskSpec::default() });
        let spec = Some(ServiceSpec { task, ..ServiceSpec::default() });
        Service { spec, has_safe_defaults, ..Service::default() }
    }

    fn effect(service: &Service, default: DockerSocket) -> (DockerSocket, bool) {
        let spec = service.task_spec().unwrap();
        (service.docker_socket_for(spec, default), service.drops_net_raw_for(spec))
    }

    fn ask_for_both(container: &mut ContainerSpec) {
        container.set_docker_socket(DockerSocket::Full);
        container.cap_add.push("cap_net_raw".into());
    }

    #[test]
    fn defaults_yield_only_to_explicit_settings() {
        use DockerSocket::{Default, Full, Off, ReadOnly};
        assert_eq!(effect(&service(true, |_| ()), Default), (ReadOnly, true));
        assert_eq!(effect(&service(true, |_| ()), Off), (Off, true));
        assert_eq!(effect(&service(true, ask_for_both), Default), (Full, false));
        assert_eq!(effect(&service(true, |c| c.mounts[0].read_only = false), Default).0, Full);
    }

    #[test]
    fn older_service_keeps_its_access_until_it_no_longer_depends_on_the_defaults() {
        let older = service(false, |_| ());
        assert_eq!(effect(&older, DockerSocket::Default), (DockerSocket::Full, false));
        assert!(!older.adopts_safe_defaults());
        assert!(service(false, ask_for_both).adopts_safe_defaults());
    }
}
