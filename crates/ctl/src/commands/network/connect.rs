//! `swarmctl network connect`.

use anyhow::Result;
use clap::Args;
use swarm_api::TASK_LABEL;
use swarm_client::engine::Engine;
use swarm_docker_types::container::{EndpointIpamConfig, EndpointSettings};
use swarm_docker_types::network::NetworkConnect;
use swarm_docker_types::non_empty;

use crate::client::Client;
use crate::commands::container::NodeFlag;
use crate::input::labels;

#[derive(Args, Debug)]
pub struct ConnectFlags {
    /// Additional DNS name on this network (repeatable)
    #[arg(long = "alias", value_name = "NAME")]
    aliases: Vec<String>,
    /// IPv4 address of a standalone container
    #[arg(long, value_name = "IP")]
    ip: Option<String>,
    /// IPv6 address of a standalone container
    #[arg(long, value_name = "IP")]
    ip6: Option<String>,
    /// Add a link-local address (repeatable)
    #[arg(long, value_name = "IP")]
    link_local_ip: Vec<String>,
    /// Add a link to another container (repeatable)
    #[arg(long, value_name = "CONTAINER[:NAME]")]
    link: Vec<String>,
    /// Set an endpoint option (e.g., com.docker.network.endpoint.ifname=lan0; repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    driver_opt: Vec<String>,
    /// The network with the highest priority provides the default gateway
    #[arg(long, value_name = "NUMBER", default_value_t = 0, allow_negative_numbers = true)]
    gw_priority: i32,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

// Arguments that identify a container's endpoint on a network.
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
    /// Returns the engine that can modify the container's networks, and the ID of the container or
    /// its task. The networks of a task are cluster state, so the connected manager modifies them.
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
        let ipam = EndpointIpamConfig {
            ipv4_address: self.ip.unwrap_or_default(),
            ipv6_address: self.ip6.unwrap_or_default(),
            link_local_ips: self.link_local_ip,
        };

        let endpoint_config = EndpointSettings {
            ipam_config: (ipam != EndpointIpamConfig::default()).then_some(ipam),
            aliases: non_empty(self.aliases),
            links: non_empty(self.link),
            driver_opts: non_empty(labels::parse(&self.driver_opt)?),
            gw_priority: self.gw_priority,
            ..EndpointSettings::default()
        };

        let request = NetworkConnect { container, endpoint_config };
        Ok(engine.connect_network(&self.endpoint.network, &request).await?)
    }
}
