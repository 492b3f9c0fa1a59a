//! `swarmctl plugin`: manages the volume plugins of one node or of all nodes.

mod create;
mod disable;
mod enable;
mod inspect;
mod install;
mod ls;
mod remote;
mod rm;
mod set;
mod upgrade;

use anyhow::Result;
use clap::{Args, Subcommand};
use swarm_client::engine::{Engine, EngineError};

use crate::client::Client;
use crate::client::fan_out::apply_to_all_nodes;
use crate::commands::system::NodeFlag;
use crate::output;

/// Subcommands of `swarmctl plugin`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum PluginCommand {
    /// Create a plugin from a directory that contains config.json and rootfs
    Create(create::CreateFlags),
    /// Disable a plugin
    Disable(disable::DisableFlags),
    /// Enable a plugin
    Enable(enable::EnableFlags),
    /// Show details of plugins
    Inspect(inspect::InspectFlags),
    /// Install and enable a plugin from a registry
    Install(install::InstallFlags),
    /// List plugins
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Remove plugins
    #[command(alias = "remove")]
    Rm(rm::RmFlags),
    /// Change the settings of a disabled plugin
    Set(set::SetFlags),
    /// Replace a disabled plugin with another version
    Upgrade(upgrade::UpgradeFlags),
}

impl PluginCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Disable(flags) => flags.run(client).await,
            Self::Enable(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Install(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Rm(flags) => flags.run(client).await,
            Self::Set(flags) => flags.run(client).await,
            Self::Upgrade(flags) => flags.run(client).await,
        }
    }
}

// The options that select nodes.
#[derive(Args, Debug)]
struct NodeSelection {
    #[command(flatten)]
    node: NodeFlag,
    /// Run the command on all nodes
    #[arg(long, conflicts_with = "node")]
    all_nodes: bool,
}

impl NodeSelection {
    /// Runs `action` on the selected nodes. Prints the outcome per node for all nodes, and
    /// `summary` for a single node.
    async fn apply(
        &self,
        client: &Client,
        summary: Option<&str>,
        action: impl AsyncFn(&Engine) -> Result<String>,
    ) -> Result<()> {
        if self.all_nodes {
            return apply_to_all_nodes(client, action).await;
        }

        action(&self.node.engine(client)).await?;
        if let Some(summary) = summary {
            output::line(summary)?;
        }
        Ok(())
    }

    /// Describes the result of a request. With `--all-nodes`, a node that is already in the
    /// requested state, which the engine reports with `status`, is not an error, so that the
    /// command can be repeated.
    fn outcome(
        &self,
        result: Result<(), EngineError>,
        changed: String,
        (status, unchanged): (hyper::StatusCode, String),
    ) -> Result<String> {
        match result {
            Ok(()) => Ok(changed),
            Err(error) if self.all_nodes && error.status() == Some(status) => Ok(unchanged),
            Err(error) => Err(error.into()),
        }
    }
}
