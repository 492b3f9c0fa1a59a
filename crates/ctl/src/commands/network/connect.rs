//! `swarmctl network connect`.

use anyhow::Result;
use clap::Args;
use swarm_api::TASK_LABEL;
use swarm_client::engine::Engine;
use swarm_docker_types::network::{ConnectOptions, NetworkConnect};

use crate::client::Client;
use crate::commands::container::NodeFlag;

/// Options for `network connect`.
#[derive(Args, Debug)]
pub struct ConnectFlags {
    /// Additional DNS name on this network (repeatable)
    #[arg(long = "alias", value_name = "NAME")]
    aliases: Vec<String>,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Arguments that identify a container's endpoint on a network.
#[derive(Args, Debug)]
pub struct EndpointArgs {
    #[command(flatten)]
    node: NodeFlag,
    /// Network name or ID
    #[arg(value_name = "NETWORK")]
    pub network: String,
    /// Container or task (e.g., web.1)
    #[arg(value_name = "CONTAINER|TASK")]
    container: String,
}

impl EndpointArgs {
    /// Returns the engine that can modify the container's networks, and the ID of the container or its task. The networks
    /// of a task are cluster state, so the connected manager modifies them.
    pub async fn resolve(&self, client: &Client) -> Result<(Engine, String)> {
        let container = self.node.find_container(client, &self.container).await?;
        Ok(match container.inspect.config.labels.get(TASK_LABEL) {
            Some(task_id) => (Engine::new(client, None), task_id.clone()),
            None => (container.engine, container.id),
        })
    }
}

impl ConnectFlags {
    /// Connects the container. The daemon responds when the network is usable.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (engine, container) = self.endpoint.resolve(client).await?;
        let endpoint_config = ConnectOptions { aliases: self.aliases };
        let request = NetworkConnect { container, endpoint_config };
        Ok(engine.connect_network(&self.endpoint.network, &request).await?)
    }
}
