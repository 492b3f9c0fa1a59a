//! `swarmctl network disconnect`.

use anyhow::Result;
use clap::Args;
use hyper::StatusCode;
use swarm_docker_types::network::NetworkDisconnect;

use super::connect::EndpointArgs;
use crate::client::Client;
use crate::error::has_status;

#[derive(Args, Debug)]
pub struct DisconnectFlags {
    /// Do not fail if the container does not exist or the task is not connected
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

impl DisconnectFlags {
    /// Disconnects the container. The daemon responds when it has left the network.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self.disconnect(client).await {
            Err(error) if self.force && has_status(&error, StatusCode::NOT_FOUND) => Ok(()),
            result => result,
        }
    }

    async fn disconnect(&self, client: &Client) -> Result<()> {
        let (engine, container) = self.endpoint.resolve(client).await?;
        let request = NetworkDisconnect { container };
        Ok(engine.disconnect_network(&self.endpoint.network, &request).await?)
    }
}
