//! Endpoints of task containers on the node's `bridge` network. Their addresses are allocated on
//! the node, so the task objects do not contain them.

use swarm_api::TASK_LABEL;
use swarm_engine::{ContainerState, NetworkMode as EngineMode, Owner, Phase};
use swarm_standalone::host_config::{Endpoint, NetworkMembership, NetworkMode};

use crate::api::Api;

/// Returns `host` or `none` if the container is on that network.
pub fn mode_network(container: &ContainerState) -> Option<&'static str> {
    if container.owner() == Owner::User {
        return match NetworkMembership::from_container(container).network {
            NetworkMode::Host => Some("host"),
            NetworkMode::None => Some("none"),
            NetworkMode::Private | NetworkMode::Container(_) => None,
        };
    }
    match container.spec().network {
        EngineMode::Host => Some("host"),
        EngineMode::None => Some("none"),
        EngineMode::Namespace(_) => None,
    }
}

impl Api {
    /// Returns the endpoint of a running task container on a local network.
    pub fn task_endpoint(&self, container: &ContainerState, network_id: &str) -> Option<Endpoint> {
        let task_id = container.task_labels()?.get(TASK_LABEL)?;
        let address = self.containers().sandboxes().address(network_id, task_id)?;
        if container.phase != Phase::Running {
            return None;
        }

        Some(Endpoint {
            network: network_id.to_owned(),
            address: Some(address),
            ..Endpoint::default()
        })
    }

    /// Returns the task containers on a local network and the standalone containers on any network,
    /// with their endpoints.
    pub fn network_members(&self, network_id: &str) -> Vec<(ContainerState, Endpoint)> {
        let tasks = self.engine().list().into_iter().filter_map(|container| {
            self.task_endpoint(&container, network_id).map(|endpoint| (container, endpoint))
        });
        tasks.chain(self.containers().attached_containers(network_id)).collect()
    }
}
