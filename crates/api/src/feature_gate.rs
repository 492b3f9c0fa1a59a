//! Features of specs and objects that came after the first release. An older swarmd drops such a field silently: a manager
//! when it replicates the object, a worker when it runs the task. So each node reports its level, and a feature is used
//! only where all that need it know it.

use crate::generated::{ContainerSpec, DockerSocket, Node, Privileges, TaskSpec, Userns};

/// Level of this release. It grows with each release that adds a field whose loss does harm.
pub const CURRENT_LEVEL: u32 = 1;

/// A feature that older nodes do not know.
#[derive(Debug, PartialEq, Eq)]
pub struct Feature {
    /// As users write it.
    pub name: &'static str,
    /// The first level that has it.
    pub since: u32,
}

/// Security options of containers.
pub const SECURITY_OPT: Feature = Feature { name: "security_opt", since: 1 };
/// User namespaces of containers.
pub const USERNS: Feature = Feature { name: "userns", since: 1 };
/// Devices, rights and namespaces of the node for containers.
pub const HOST_ACCESS: Feature = Feature { name: "privileged, devices, pid and ipc", since: 1 };
/// Access to Docker's API for containers that mount its socket. Older nodes mount whatever is at that path.
pub const DOCKER_SOCKET: Feature = Feature { name: "docker-socket", since: 1 };
/// Credentials that the cluster keeps beside a service.
pub const REGISTRY_AUTH: Feature = Feature { name: "with-registry-auth", since: 1 };
/// Secrets and configs that are filled in for each task.
pub const TEMPLATE_DRIVER: Feature = Feature { name: "template-driver", since: 1 };
/// Clients from other machines, and what their roles mean. An older node would let each of them do everything.
pub const API_CLIENTS: Feature = Feature { name: "client", since: 1 };
/// A registry that all nodes know.
pub const REGISTRY: Feature = Feature { name: "a registry of the swarm", since: 1 };
/// Who did what. An older manager would not keep it.
pub const AUDIT: Feature = Feature { name: "audit", since: 1 };
/// Removed networks that stay for their last tasks.
pub const PENDING_DELETE: Feature = Feature { name: "removed networks that are in use", since: 1 };

/// Containers that nodes' users run by themselves in networks of the cluster.
pub const CONTAINER_ATTACHMENTS: Feature =
    Feature { name: "a container of no service in this network", since: 1 };

/// Features that managers must know so that a task's spec is kept as it is.
pub fn required_to_store(spec: &TaskSpec) -> impl Iterator<Item = &'static Feature> {
    let sets_userns = spec.container.as_ref().is_some_and(|c| c.userns() != Userns::Default);
    let features = [
        has_security_opts(spec).then_some(&SECURITY_OPT),
        sets_userns.then_some(&USERNS),
        has_host_access(spec).then_some(&HOST_ACCESS),
        restricts_docker_socket(spec).then_some(&DOCKER_SOCKET),
    ];
    features.into_iter().flatten()
}

/// Features that a node must know to run a task as its spec says. A user namespace that is used only where possible is not
/// among them.
pub fn required_to_run(spec: &TaskSpec) -> impl Iterator<Item = &'static Feature> {
    let private = spec.container.as_ref().is_some_and(|c| c.userns() == Userns::Private);
    let features = [
        has_security_opts(spec).then_some(&SECURITY_OPT),
        private.then_some(&USERNS),
        has_host_access(spec).then_some(&HOST_ACCESS),
        restricts_docker_socket(spec).then_some(&DOCKER_SOCKET),
    ];
    features.into_iter().flatten()
}

fn restricts_docker_socket(spec: &TaskSpec) -> bool {
    let access = spec.container.as_ref().map(ContainerSpec::docker_socket);
    matches!(access, Some(DockerSocket::ReadOnly | DockerSocket::Off))
}

fn has_host_access(spec: &TaskSpec) -> bool {
    spec.container.as_ref().is_some_and(|container| container.host_access.is_some())
}

fn has_security_opts(spec: &TaskSpec) -> bool {
    let privileges = spec.container.as_ref().and_then(|c| c.privileges.as_ref());
    privileges.is_some_and(|privileges| *privileges != Privileges::default())
}

impl Node {
    /// Whether its swarmd knows the feature. A node that has not described itself yet has just joined, and counts as
    /// current.
    pub fn supports(&self, feature: &Feature) -> bool {
        self.has_level(feature.since)
    }

    /// Whether its swarmd knows all features of this one.
    pub fn supports_all_features(&self) -> bool {
        self.has_level(CURRENT_LEVEL)
    }

    fn has_level(&self, level: u32) -> bool {
        let reported = self.description.as_ref().filter(|d| d.platform.is_some());
        reported.is_none_or(|description| description.feature_level >= level)
    }

    /// `m2 (ID) runs swarmd 1.2.3`.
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
        assert!(node(None, 0).supports(&USERNS), "it has not said anything yet");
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
