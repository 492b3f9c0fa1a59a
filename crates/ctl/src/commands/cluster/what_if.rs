//! `swarmctl what-if`.

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;
use crate::view::dry_run::{self, Change};

/// Events that can be simulated.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum WhatIfCommand {
    /// Show where a failed node's tasks would move and which could not be placed
    NodeDown {
        /// Node name or ID
        #[arg(value_name = "NODE")]
        node: String,
    },
}

impl WhatIfCommand {
    /// Simulates the event and prints its effect.
    pub async fn run(self, client: &Client) -> Result<()> {
        let Self::NodeDown { node } = self;
        dry_run::simulate_and_print(client, Change::NodeDown(node)).await
    }
}
