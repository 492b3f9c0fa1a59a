//! `swarmctl plugin install`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_client::engine::Engine;

use super::NodeSelection;
use super::remote::Remote;
use crate::client::Client;

#[derive(Args, Debug)]
pub struct InstallFlags {
    /// Local name for the plugin
    #[arg(long, value_name = "NAME")]
    alias: Option<String>,
    /// Do not enable the plugin
    #[arg(long)]
    disable: bool,
    /// Grant all privileges that the plugin requires without prompting
    #[arg(long)]
    grant_all_permissions: bool,
    #[command(flatten)]
    nodes: NodeSelection,
    /// Plugin in a registry
    #[arg(value_name = "PLUGIN")]
    reference: String,
    /// Settings, as for 'swarmctl plugin set'
    #[arg(value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

impl InstallFlags {
    /// Prompts for the privileges once, and installs the plugin on the selected nodes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = self.nodes.node.engine(client);
        let remote =
            Remote::authorize(&engine, &self.reference, self.grant_all_permissions, &self.nodes)
                .await?;

        let summary = format!("Installed plugin {}", self.reference);
        self.nodes
            .apply(client, Some(&summary), async |engine| self.install(engine, &remote).await)
            .await
    }

    fn name(&self) -> &str {
        self.alias.as_ref().unwrap_or(&self.reference)
    }

    /// Installs the plugin on one node. A plugin that cannot be configured or enabled is removed
    /// again, as in Docker.
    async fn install(&self, engine: &Engine, remote: &Remote) -> Result<String> {
        let name = self.name();
        match engine.inspect_plugin(name).await {
            Ok(plugin) if self.nodes.all_nodes => {
                if plugin.plugin_reference != remote.reference {
                    bail!("plugin {name} already exists and is not {}", remote.reference);
                }
                self.configure(engine, plugin.enabled).await?;
                return Ok(format!("{name} is already installed"));
            }
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => remote.pull(engine, &["plugins", "pull"], &[("name", name)]).await?,
        }

        if let Err(error) = self.configure(engine, false).await {
            if let Err(removal) = engine.remove_plugin(name, true).await {
                bail!("{error:#}\nfailed to remove plugin {name}: {removal}");
            }
            return Err(error);
        }
        Ok(format!("installed {name}"))
    }

    async fn configure(&self, engine: &Engine, is_enabled: bool) -> Result<()> {
        if !self.settings.is_empty() {
            engine.set_plugin(self.name(), &self.settings).await?;
        }
        if !self.disable && !is_enabled {
            engine.enable_plugin(self.name(), 0).await?;
        }
        Ok(())
    }
}
