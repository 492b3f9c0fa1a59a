//! Dependencies between standalone containers: shared namespaces, links, inherited volumes and
//! Compose's `depends_on`.

use serde::Deserialize;
use swarm_engine::{ContainerState, SharedMemory};

use crate::containers::Containers;
use crate::host_config::{ContainerSettings, NetworkMode};
use crate::order::DependencyGraph;

const PROJECT_LABEL: &str = "com.docker.compose.project";
const SERVICE_LABEL: &str = "com.docker.compose.service";
/// Label with comma-separated entries of the form `SERVICE[:CONDITION[:RESTART]]`.
const DEPENDS_ON_LABEL: &str = "com.docker.compose.depends_on";
const HEALTHY_CONDITION: &str = "service_healthy";

/// A container that another container depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Dependency {
    pub id: String,
    /// Whether the dependent waits for the health check as well.
    pub must_be_healthy: bool,
}

/// The part of a create request that names other containers and is not in the settings.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Request {
    host_config: HostConfig,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HostConfig {
    /// Entries of the form `CONTAINER[:MODE]`.
    volumes_from: Option<Vec<String>>,
}

impl Containers {
    /// Returns the existing containers that `container` depends on.
    pub(crate) fn dependencies(&self, container: &ContainerState) -> Vec<Dependency> {
        let mut dependencies = self.referenced_containers(container);
        dependencies.extend(self.compose_dependencies(container));
        dependencies
    }

    /// Returns the graph of the dependencies among `containers`.
    pub(crate) fn dependency_graph(&self, containers: &[ContainerState]) -> DependencyGraph {
        let mut edges = Vec::new();
        let mut compose_edges = Vec::new();
        for container in containers {
            for dependency in self.referenced_containers(container) {
                edges.push((container.id.clone(), dependency.id));
            }
            for dependency in self.compose_dependencies(container) {
                compose_edges.push((container.id.clone(), dependency.id));
            }
        }

        // The graph breaks a cycle by ignoring its last edge. That should be a Compose edge,
        // because only a reference can prevent a start.
        edges.extend(compose_edges);
        DependencyGraph::new(containers.iter().map(|c| c.id.clone()).collect(), edges)
    }

    /// Returns the containers that the container's configuration names.
    fn referenced_containers(&self, container: &ContainerState) -> Vec<Dependency> {
        let settings = ContainerSettings::from_container(container);
        let request = Request::deserialize(&settings.request).unwrap_or_default();

        let mut references: Vec<&str> = settings.pid.as_deref().into_iter().collect();
        if let NetworkMode::Container(other) = &settings.network {
            references.push(other);
        }
        if let SharedMemory::Container(other) = &container.spec().shm {
            references.push(other);
        }

        let links = settings.links.iter().chain(settings.endpoints.iter().flat_map(|e| &e.links));
        references.extend(links.map(|(target, _)| target.as_str()));
        let volumes_from = request.host_config.volumes_from.iter().flatten();
        references.extend(volumes_from.filter_map(|entry| entry.split(':').next()));

        let existing = references.into_iter().filter_map(|name| self.get_standalone(name).ok());
        existing.map(|other| Dependency { id: other.id, must_be_healthy: false }).collect()
    }

    fn compose_dependencies(&self, container: &ContainerState) -> Vec<Dependency> {
        let labels = container.labels();
        let Some(entries) = labels.get(DEPENDS_ON_LABEL).filter(|text| !text.is_empty()) else {
            return Vec::new();
        };

        let mut dependencies = Vec::new();
        for other in self.list_standalone() {
            if other.labels().get(PROJECT_LABEL) == labels.get(PROJECT_LABEL)
                && let Some(service) = other.labels().get(SERVICE_LABEL)
                && let Some(condition) = find_condition(entries, service)
            {
                let must_be_healthy = condition == HEALTHY_CONDITION;
                dependencies.push(Dependency { id: other.id, must_be_healthy });
            }
        }
        dependencies
    }
}

/// Returns the condition of the entry for `service`, which is empty if the entry has none.
fn find_condition<'a>(entries: &'a str, service: &str) -> Option<&'a str> {
    entries.split(',').find_map(|entry| {
        let mut fields = entry.split(':');
        (fields.next()? == service).then(|| fields.next().unwrap_or_default())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_condition_in_compose_label() {
        let entries = "db:service_healthy:false,cache:service_started,queue";
        let conditions = ["db", "cache", "queue", "d"].map(|name| find_condition(entries, name));
        assert_eq!(conditions, [Some(HEALTHY_CONDITION), Some("service_started"), Some(""), None]);
    }
}
