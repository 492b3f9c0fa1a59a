//! `swarmctl system`: disk usage, events and cleanup of unused data on a node.

mod df;
#[cfg(target_os = "linux")]
mod dial_stdio;
mod prune;

use anyhow::Result;
use clap::{Args, Subcommand};
use swarm_client::engine::Engine;

use crate::client::Client;
use crate::commands::events::EventsFlags;

// The `--node` option.
#[derive(Args, Debug, Default, Clone)]
pub struct NodeFlag {
    /// Node name or ID (default: the current node)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

impl NodeFlag {
    /// Returns an Engine API client for the selected node.
    pub fn engine(&self, client: &Client) -> Engine {
        Engine::new(client, self.node.as_deref())
    }
}

/// Subcommands of `swarmctl system`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum SystemCommand {
    /// Show disk usage of images, containers and volumes
    Df(df::DfFlags),
    /// Stream real-time events from a node and, on a manager, from the cluster
    Events(EventsFlags),
    /// Remove unused containers, networks and images
    Prune(prune::PruneFlags),
    /// Proxy the stdio stream to the daemon connection (used for ssh://)
    #[cfg(target_os = "linux")]
    #[command(hide = true)]
    DialStdio(dial_stdio::DialStdioFlags),
}

impl SystemCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Df(flags) => flags.run(client).await,
            Self::Events(flags) => flags.run(client).await,
            Self::Prune(flags) => flags.run(client).await,
            // This command proxies raw bytes and runs without a client.
            #[cfg(target_os = "linux")]
            Self::DialStdio(_) => Ok(()),
        }
    }
}
