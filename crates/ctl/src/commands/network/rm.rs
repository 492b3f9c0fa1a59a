//! `swarmctl network rm`.

use anyhow::Result;
use clap::Args;
use swarm_api::{GetNetworkRequest, RemoveNetworkRequest};

use crate::client::{Client, call};
use crate::error::{is_not_found, join_errors};
use crate::{input, output};

/// Options for `network rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// Do not prompt before removing the ingress network, and ignore missing networks
    #[arg(short, long)]
    force: bool,
    /// Networks to remove
    #[arg(value_name = "NETWORK", required = true)]
    networks: Vec<String>,
}

impl RmFlags {
    /// Removes the networks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut errors = Vec::new();
        for network in self.networks {
            if !self.force && is_ingress(client, &network).await {
                let warning = "WARNING! Removing the ingress network unpublishes all service \
                               ports; make sure that no node requires it";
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

/// Returns whether `network` is the ingress network. Lookup errors are left for the removal to report.
async fn is_ingress(client: &Client, network: &str) -> bool {
    let request = GetNetworkRequest { network: network.to_owned() };
    let response = call!(client, get_network, request);
    let spec = response.ok().and_then(|response| response.network).and_then(|network| network.spec);
    spec.is_some_and(|spec| spec.ingress)
}
