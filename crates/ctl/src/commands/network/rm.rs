//! `swarmctl network rm`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hyper::StatusCode;
use swarm_client::engine::Engine;

use super::NodeFlag;
use crate::client::Client;
use crate::error::{has_status, join_errors};
use crate::{input, output};

const INGRESS_WARNING: &str = "WARNING! Removing the ingress network unpublishes all service \
                               ports; make sure that no node requires it";

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Do not prompt before removing the ingress network, and ignore missing networks
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Networks to remove
    #[arg(value_name = "NETWORK", required = true, value_parser = NonEmptyStringValueParser::new())]
    networks: Vec<String>,
}

impl RmFlags {
    /// Removes the networks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = self.node.engine(client);
        let mut errors = Vec::new();
        for network in &self.networks {
            match self.remove(&engine, network).await {
                Ok(()) => {}
                Err(error) if self.force && has_status(&error, StatusCode::NOT_FOUND) => {}
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }

    async fn remove(&self, engine: &Engine, reference: &str) -> Result<()> {
        let needs_confirmation =
            !self.force && engine.inspect_network(reference, false).await?.ingress;
        if needs_confirmation && !input::confirm(INGRESS_WARNING).await? {
            return Ok(());
        }

        engine.remove_network(reference).await?;
        Ok(output::line(reference)?)
    }
}
