//! `swarmctl plugin upgrade`.

use anyhow::{Result, ensure};
use clap::Args;
use swarm_client::engine::Engine;

use super::NodeSelection;
use super::remote::Remote;
use crate::client::Client;

#[derive(Args, Debug)]
pub struct UpgradeFlags {
    /// Grant all privileges that the plugin requires without prompting
    #[arg(long)]
    grant_all_permissions: bool,
    #[command(flatten)]
    nodes: NodeSelection,
    /// Plugin name or ID
    #[arg(value_name = "PLUGIN")]
    name: String,
    /// New version in a registry (default: the reference from which the plugin was installed)
    #[arg(value_name = "REMOTE")]
    reference: Option<String>,
}

impl UpgradeFlags {
    /// Prompts for the privileges once, and upgrades the plugin on the selected nodes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let Self { grant_all_permissions, nodes, name, reference } = self;
        let engine = nodes.node.engine(client);
        let reference = match reference {
            Some(reference) => reference,
            None => engine.inspect_plugin(&name).await?.plugin_reference.clone(),
        };
        ensure!(!reference.is_empty(), "plugin {name} was created locally: specify a REMOTE");

        let remote = Remote::authorize(&engine, &reference, grant_all_permissions, &nodes).await?;
        let upgrade = async |engine: &Engine| {
            remote.pull(engine, &["plugins", &name, "upgrade"], &[]).await?;
            Ok(format!("upgraded {name}"))
        };
        nodes.apply(client, Some(&format!("Upgraded plugin {name} to {reference}")), upgrade).await
    }
}
