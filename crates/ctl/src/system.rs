//! Commands on what a node keeps: how much it is, and removal of what nobody needs.

mod df;
mod dial_stdio;
mod prune;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::client::Client;
use crate::engine::Engine;
use crate::events::EventsFlags;

/// The node that a command is about.
#[derive(Args, Debug, Default, Clone)]
pub struct NodeFlag {
    /// Node, by its name or id; without it, this one
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

impl NodeFlag {
    /// Its engine.
    pub fn engine(&self, client: &Client) -> Engine {
        Engine::new(client, self.node.as_deref())
    }
}

/// Commands on what a node keeps.
#[derive(Subcommand, Debug)]
pub enum SystemCommand {
    /// Show how much of the disk images, containers and volumes take
    Df(df::DfFlags),
    /// Show what happens on a node and, if it is a manager, in the cluster
    Events(EventsFlags),
    /// Remove containers, networks and images that nobody needs
    Prune(prune::PruneFlags),
    /// Pass standard input and output on to the daemon: for ssh://
    #[command(hide = true)]
    DialStdio(dial_stdio::DialStdioFlags),
}

impl SystemCommand {
    /// Runs it.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Df(flags) => flags.run(client).await,
            Self::Events(flags) => flags.run(client).await,
            Self::Prune(flags) => flags.run(client).await,
            // It speaks no language of its own, so it has no client.
            Self::DialStdio(_) => Ok(()),
        }
    }
}
