//! `swarmctl network inspect`.

use anyhow::Result;
use clap::Args;
use serde_json::Value;
use swarm_api::{
    GetNetworkRequest, ListNodesRequest, ListServicesRequest, ListTasksRequest, Network,
};

use super::predefined;
use super::verify::diagnose_networks;
use crate::client::{Client, call};
use crate::inspect::{self, FormatFlags};

/// Options for `network inspect`.
#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    format: FormatFlags,
    /// Include the attached nodes, services and tasks
    #[arg(short, long)]
    verbose: bool,
    /// Networks to inspect
    #[arg(value_name = "NETWORK", required = true)]
    networks: Vec<String>,
}

impl InspectFlags {
    /// Prints the networks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (mut networks, mut errors) = (Vec::new(), Vec::new());
        for network in self.networks {
            if let Some(predefined) = predefined::find(&network) {
                networks.push(predefined);
                continue;
            }
            match call!(client, get_network, GetNetworkRequest { network: network.clone() }) {
                Ok(response) => networks.extend(response.network),
                Err(error) => errors.push(error),
            }
        }
        let objects = if self.verbose {
            verbose_objects(client, &networks).await?
        } else {
            networks.iter().map(swarm_docker_types::network::network).collect()
        };
        inspect::print(&objects, errors, &self.format)
    }
}

async fn verbose_objects(client: &Client, networks: &[Network]) -> Result<Vec<Value>> {
    let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
    let services = call!(client, list_services, ListServicesRequest::default())?.services;
    let tasks = call!(client, list_tasks, ListTasksRequest::default())?.tasks;
    let overlays = networks.iter().filter(|network| network.vni != 0);
    let ids: Vec<String> = overlays.map(|network| network.id.clone()).collect();
    let diagnoses = if ids.is_empty() {
        Vec::new()
    } else {
        diagnose_networks(client, ids, false).await?.diagnoses
    };
    let members = swarm_docker_types::network::Members {
        nodes: &nodes,
        services: &services,
        tasks: &tasks,
        diagnoses: &diagnoses,
    };
    Ok(networks
        .iter()
        .map(|network| swarm_docker_types::network::verbose(network, &members))
        .collect())
}
