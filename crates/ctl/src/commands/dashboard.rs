//! `swarmctl top` without a container argument: opens the terminal UI.

use std::io::{IsTerminal, stdin, stdout};

use anyhow::{Context, Result, bail};
use swarm_tui::{Exit, Options};

use super::cluster::get_cluster;
use crate::client::Client;
use crate::{error, output};

/// Runs the dashboard until the user quits.
pub async fn run(client: &Client) -> Result<()> {
    if !stdin().is_terminal() || !output::stdout_is_terminal() {
        bail!(
            "the cluster dashboard requires a terminal: use 'swarmctl node ls' and 'swarmctl \
             service ls', or specify a container"
        );
    }

    // Report connection errors before entering the alternate screen.
    get_cluster(client).await?;

    let options = Options {
        connection: client.to_connection()?,
        swarmctl: std::env::current_exe().context("failed to locate the swarmctl binary")?,
        swarmctl_args: client.target().to_args(),
        use_color: output::supports_color(&stdout()),
    };
    match swarm_tui::run(options).await.context("terminal error")? {
        Exit::Quit => Ok(()),
        Exit::Terminated => Err(error::terminated()),
    }
}
