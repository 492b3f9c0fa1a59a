//! Feature gates for fields added after the first release.
//!
//! An older swarmd silently drops unknown fields: a manager when it replicates the object, and a worker when it runs the
//! task. Each node therefore reports its feature level, and a feature can be used only if all nodes involved support it.

use crate::generated::{ContainerSpec, DockerSocket, Node, Privileges, TaskSpec, Userns};

/// Feature level of this release. Increment it in each release that adds a field that is unsafe to drop.
pub const CURRENT_LEVEL: u32 = 7;

/// A feature that older nodes do not support.
#[derive(Debug, PartialEq, Eq)]
pub struct Feature {
    /// User-facing name.
    pub name: &'static str,
    /// Minimum feature level that supports the feature.
    pub min_level: u32,
}

/// Container security options.
pub const SECURITY_OPT: Feature = Feature { name: "security_opt", min_level: 1 };
/// Container user namespaces.
pub const USERNS: Feature = Feature { name: "userns", min_level: 1 };
/// User namespaces that map IDs above 65,535.
pub const HIGH_IDS: Feature = Feature { name: "IDs above 65535", min_level: 4 };
/// Privileged mode, host devices and host namespaces.
pub const HOST_ACCESS: Feature = Feature { name: "privileged, devices, pid and ipc", min_level: 1 };
/// Docker API access control for containers that mount the socket. Older nodes mount the host path without restrictions.
pub const DOCKER_SOCKET: Feature = Feature { name: "docker-socket", min_level: 1 };
/// Mount options that an older node would ignore. For a subpath, it would mount the whole volume.
pub const MOUNT_OPTIONS: Feature =
    Feature { name: "volume-subpath, bind-recursive and bind-create-src", min_level: 3 };
/// Lifecycle hooks.
pub const HOOKS: Feature = Feature { name: "post_start and pre_stop", min_level: 5 };
/// Image mounts of services. An older node would create a volume instead.
pub const IMAGE_MOUNTS: Feature = Feature { name: "image mounts", min_level: 5 };
/// Static addresses of services.
pub const STATIC_ADDRESSES: Feature = Feature { name: "static addresses", min_level: 5 };
/// Static IPv6 addresses of services. All nodes must support them, because each one routes them.
pub const STATIC_IPV6: Feature = Feature { name: "static IPv6 addresses", min_level: 5 };
/// Restarts of a service after an update of a dependency.
pub const DEPENDENCY_RESTART: Feature = Feature { name: "depends_on with restart", min_level: 5 };
/// The settings of `docker run` that services support, but Docker Swarm does not.
pub const CONTAINER_OPTIONS: Feature = Feature {
    name: "cgroup options, GPUs, shared namespaces, interface settings, annotations, domainname \
           and pull policies",
    min_level: 5,
};
/// The list of CDI devices in a node's description.
pub const CDI_INVENTORY: Feature = Feature { name: "reporting CDI devices", min_level: 5 };
/// Registry credentials stored with a service.
pub const REGISTRY_AUTH: Feature = Feature { name: "with-registry-auth", min_level: 1 };
/// Templated secrets and configs, expanded per task.
pub const TEMPLATE_DRIVER: Feature = Feature { name: "template-driver", min_level: 1 };
/// Secrets in environment variables. An older node would mount them as files.
pub const ENV_SECRETS: Feature = Feature { name: "a secret in a variable", min_level: 5 };
/// The link from a version of a secret or config to its name.
pub const DATA_VERSIONS: Feature = Feature { name: "updating a secret or config", min_level: 5 };
/// The keys that decrypt SOPS files.
pub const AGE_KEYS: Feature = Feature { name: "an age key", min_level: 5 };
/// The keys that sign and verify images.
pub const TRUST_KEYS: Feature = Feature { name: "a signing key", min_level: 7 };
/// The rules of the image trust policy. An older node does not enforce them.
pub const TRUST_POLICY: Feature = Feature { name: "the trust policy", min_level: 7 };
/// Dependencies with a bounded wait. An older manager would wait indefinitely.
pub const ORDERING_DEPENDENCY: Feature =
    Feature { name: "depends_on without a condition", min_level: 3 };
/// The Raft settings that only the Docker API reports.
pub const REPORTED_RAFT: Feature =
    Feature { name: "Raft ticks and KeepOldSnapshots", min_level: 3 };
/// Remote API clients and their roles. An older node would grant every client full access.
pub const API_CLIENTS: Feature = Feature { name: "client", min_level: 1 };
/// Join tokens that expire. An older manager would discard them, or the record of their use.
pub const TEMPORARY_TOKENS: Feature = Feature { name: "a temporary join token", min_level: 4 };
/// Stacks that follow a Git repository.
pub const GITOPS: Feature = Feature { name: "stack follow", min_level: 5 };
/// The cluster registry.
pub const REGISTRY: Feature = Feature { name: "the cluster registry", min_level: 1 };
/// The state of the registry controller, and pull-through caches. An older manager would discard them.
pub const MANAGED_REGISTRY: Feature =
    Feature { name: "creating a registry or a cache", min_level: 7 };
/// The audit log. An older manager would discard its events.
pub const AUDIT: Feature = Feature { name: "audit", min_level: 1 };
/// Listing, removal and retention of the images in the cluster registry.
pub const REGISTRY_RETENTION: Feature = Feature { name: "managing registry images", min_level: 7 };
/// Deferred deletion of networks that tasks still use.
pub const PENDING_DELETE: Feature = Feature { name: "deferred network removal", min_level: 1 };
/// IPAM options and the source configuration of a network.
pub const NETWORK_ORIGIN: Feature = Feature { name: "ipam-opt and config-from", min_level: 3 };
/// Network settings that an older node would misinterpret. All nodes must support them.
pub const LAN_NETWORKS: Feature = Feature {
    name: "ipvlan, per-node config-from, and macvlan with IPv6, passthru or no parent",
    min_level: 4,
};

/// Routes and settings of the HTTP ingress.
pub const HTTP_ROUTES: Feature = Feature { name: "HTTP routes", min_level: 6 };
/// Automatic image updates.
pub const AUTO_UPDATE: Feature = Feature { name: "auto-update", min_level: 5 };
/// Canary releases. An older manager would replace all tasks without a comparison.
pub const CANARY: Feature = Feature { name: "a canary release", min_level: 6 };
/// Autoscaling by HTTP traffic. An older manager would drop the target, and never wake the service.
pub const REQUEST_AUTOSCALE: Feature =
    Feature { name: "autoscale with rps or min 0", min_level: 6 };
/// Notification targets. An older manager cannot store them.
pub const NOTIFICATIONS: Feature = Feature { name: "a notification target", min_level: 5 };

/// The cluster's default log driver and log export.
pub const LOG_SETTINGS: Feature = Feature { name: "the cluster's log settings", min_level: 3 };

/// Standalone containers attached to cluster networks.
pub const CONTAINER_ATTACHMENTS: Feature =
    Feature { name: "attaching a standalone container to this network", min_level: 1 };
/// The configuration of the image scanners.
pub const SCANNER: Feature = Feature { name: "image scanning", min_level: 7 };
/// Managed volumes. An older node ignores a task's bindings, and an older manager cannot store volumes.
pub const VOLUMES: Feature = Feature { name: "volume management", min_level: 2 };

/// Returns the features that managers must support to store `spec` without dropping fields.
pub fn required_to_store(spec: &TaskSpec) -> impl Iterator<Item = &'static Feature> {
    let sets_userns = spec.container.as_ref().is_some_and(|c| c.userns() != Userns::Default);
    let features = [
        has_hooks(spec).then_some(&HOOKS),
        has_image_mounts(spec).then_some(&IMAGE_MOUNTS),
        spec.has_static_address().then_some(&STATIC_ADDRESSES),
        has_mount_options(spec).then_some(&MOUNT_OPTIONS),
        has_security_opts(spec).then_some(&SECURITY_OPT),
        has_env_secrets(spec).then_some(&ENV_SECRETS),
        sets_userns.then_some(&USERNS),
        has_host_access(spec).then_some(&HOST_ACCESS),
        has_container_options(spec).then_some(&CONTAINER_OPTIONS),
        restricts_docker_socket(spec).then_some(&DOCKER_SOCKET),
    ];
    features.into_iter().flatten()
}

/// Returns the features that a node must support to run a task with `spec`. `Userns::Auto` does not require user
/// namespace support, because it may fall back to the host user namespace.
pub fn required_to_run(spec: &TaskSpec) -> impl Iterator<Item = &'static Feature> {
    let private = spec.container.as_ref().is_some_and(|c| c.userns() == Userns::Private);
    let features = [
        has_hooks(spec).then_some(&HOOKS),
        has_image_mounts(spec).then_some(&IMAGE_MOUNTS),
        spec.has_static_address().then_some(&STATIC_ADDRESSES),
        has_mount_options(spec).then_some(&MOUNT_OPTIONS),
        has_security_opts(spec).then_some(&SECURITY_OPT),
        has_env_secrets(spec).then_some(&ENV_SECRETS),
        private.then_some(&USERNS),
        has_host_access(spec).then_some(&HOST_ACCESS),
        has_container_options(spec).then_some(&CONTAINER_OPTIONS),
        restricts_docker_socket(spec).then_some(&DOCKER_SOCKET),
    ];
    features.into_iter().flatten()
}

fn restricts_docker_socket(spec: &TaskSpec) -> bool {
    let access = spec.container.as_ref().map(ContainerSpec::docker_socket);
    matches!(access, Some(DockerSocket::ReadOnly | DockerSocket::Off))
}

fn has_hooks(spec: &TaskSpec) -> bool {
    spec.container.iter().any(|container| container.hooks().next().is_some())
}

fn has_image_mounts(spec: &TaskSpec) -> bool {
    spec.container.iter().any(|container| container.mounted_images().next().is_some())
}

fn has_mount_options(spec: &TaskSpec) -> bool {
    spec.container.iter().flat_map(|container| &container.mounts).any(|mount| {
        !mount.volume_subpath.is_empty()
            || mount.bind_create_source
            || mount.bind_read_only_nonrecursive
            || mount.bind_read_only_force_recursive
    })
}

fn has_env_secrets(spec: &TaskSpec) -> bool {
    spec.container.iter().flat_map(|container| &container.secrets).any(|s| s.env.is_some())
}

fn has_host_access(spec: &TaskSpec) -> bool {
    spec.container.as_ref().is_some_and(|container| container.host_access.is_some())
}

fn has_container_options(spec: &TaskSpec) -> bool {
    let has_new_access = |access: &crate::HostAccess| {
        access.uts
            || access.cgroupns
            || !access.cgroup_parent.is_empty()
            || !access.device_cgroup_rules.is_empty()
            || !access.gpus.is_empty()
            || !access.joined_services().is_empty()
    };
    let has_options = |container: &ContainerSpec| {
        container.cgroup.is_some()
            || !container.domainname.is_empty()
            || !container.annotations.is_empty()
            || container.pull_policy() != crate::PullPolicy::Missing
            || container.ipc_mode() != crate::IpcMode::Private
            || container.host_access.as_ref().is_some_and(has_new_access)
    };
    spec.container.as_ref().is_some_and(has_options)
        || spec.networks.iter().any(|network| network.interface.is_some())
}

fn has_security_opts(spec: &TaskSpec) -> bool {
    let privileges = spec.container.as_ref().and_then(|c| c.privileges.as_ref());
    privileges.is_some_and(|privileges| *privileges != Privileges::default())
}

impl Node {
    /// Returns whether the node supports `feature`. A newly joined node that has not yet reported a description is
    /// assumed to be up to date.
    pub fn supports(&self, feature: &Feature) -> bool {
        self.has_level(feature.min_level)
    }

    /// Returns whether the node supports all features of this release.
    pub fn supports_all_features(&self) -> bool {
        self.has_level(CURRENT_LEVEL)
    }

    fn has_level(&self, level: u32) -> bool {
        let reported = self.description.as_ref().filter(|d| d.platform.is_some());
        reported.is_none_or(|description| description.feature_level >= level)
    }

    /// Describes the node's version for messages, such as `m2 (ID) runs swarmd 1.2.3`.
    pub fn describe_version(&self) -> String {
        let engine = self.description.as_ref().and_then(|d| d.engine.as_ref());
        let version = engine.map_or("", |engine| engine.version.as_str());
        format!("{} ({}) runs swarmd {version}", self.hostname(), self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::{NodeDescription, Platform};

    #[test]
    fn support_follows_reported_feature_level() {
        let node = |platform, feature_level| Node {
            description: Some(NodeDescription { platform, feature_level, ..Default::default() }),
            ..Node::default()
        };
        assert!(!node(Some(Platform::default()), 0).supports(&USERNS));
        assert!(node(Some(Platform::default()), CURRENT_LEVEL).supports(&USERNS));
        assert!(
            node(None, 0).supports(&USERNS),
            "node without a description should be assumed up to date"
        );
    }

    #[test]
    fn best_effort_userns_is_not_required_to_run() {
        let spec = |userns: Userns, no_new_privileges| {
            let privileges = Some(Privileges { no_new_privileges, ..Privileges::default() });
            let container =
                ContainerSpec { userns: userns.into(), privileges, ..ContainerSpec::default() };
            TaskSpec { container: Some(container), ..TaskSpec::default() }
        };
        assert_eq!(required_to_run(&spec(Userns::Auto, false)).count(), 0);
        assert_eq!(required_to_store(&spec(Userns::Auto, false)).next(), Some(&USERNS));
        let both: Vec<_> = required_to_run(&spec(Userns::Private, true)).collect();
        assert_eq!(both, [&SECURITY_OPT, &USERNS]);
    }
}
