//! `swarmctl network rm`.

use anyhow::Result;
use clap::Args;
use swarm_api::{GetNetworkRequest, RemoveNetworkRequest};

use crate::client::{Client, call};
use crate::error::{is_not_found, join_errors};
use crate::{input, output};

/// Arguments of `network rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// Do not ask before the ingress network goes, and be content if a network is not there
    #[arg(short, long)]
    force: bool,
    /// Networks
    #[arg(value_name = "NETWORK", required = true)]
    networks: Vec<String>,
}

impl RmFlags {
    /// Removes the networks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut errors = Vec::new();
        for network in self.networks {
            if !self.force && is_ingress(client, &network).await {
                let warning = "removing the ingress network unpublishes all ports of services: be \
                                sure that no node needs it";
                if !input::confirm(warning).await? {
                    continue;
                }
            }
            match call!(client, remove_network, RemoveNetworkRequest { network: network.clone() }) {
                Ok(_) => output::line(network)?,
                Err(error) if self.force && is_not_found(&error) => {}
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }
}

/// Whether it is the ingress network. If it cannot be read, the removal reports the error.
async fn is_ingress(client: &Client, network: &str) -> bool {
    let request = GetNetworkRequest { network: network.to_owned() };
    let response = call!(client, get_network, request);
    let spec = response.ok().and_then(|response| response.network).and_then(|network| network.spec);
    spec.is_some_and(|spec| spec.ingress)
}
