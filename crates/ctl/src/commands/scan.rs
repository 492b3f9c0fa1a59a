//! `swarmctl scan`: lists the vulnerabilities of services, and manages the image scanners.

mod db;
mod list;
mod setup;
mod status;
mod upload;

use anyhow::Result;
use clap::{Args, Subcommand};
use swarm_rpc::RemoveScannerRequest;
use tonic::{Response, Status};

use crate::client::Client;
use crate::output;

pub use list::with_finding;

// Options and subcommands of `scan`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ScanFlags {
    #[command(flatten)]
    list: list::ScanListFlags,
    #[command(subcommand)]
    command: Option<ScanCommand>,
}

#[derive(Subcommand, Debug)]
#[command(defer = true)]
enum ScanCommand {
    /// Install or upgrade Syft, Grype and the vulnerability database on the managers
    Setup(setup::SetupFlags),
    /// Show the scanners, their database and the managers that have them
    Status(status::StatusFlags),
    /// Manage the vulnerability database
    #[command(subcommand)]
    Db(db::DbCommand),
    /// Remove the scanners, their database and all scan results
    Disable,
}

impl ScanFlags {
    /// Runs the subcommand, or lists the vulnerabilities.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self.command {
            None => self.list.run(client).await,
            Some(ScanCommand::Setup(flags)) => flags.run(client).await,
            Some(ScanCommand::Status(flags)) => flags.run(client).await,
            Some(ScanCommand::Db(command)) => command.run(client).await,
            Some(ScanCommand::Disable) => disable(client).await,
        }
    }
}

async fn disable(client: &Client) -> Result<()> {
    status::fetch(client).await?;
    into_response(client, client.scanner().remove_scanner(RemoveScannerRequest {}).await).await?;
    Ok(output::line("Image scanning is disabled.")?)
}

/// Converts the result of a call that is not retried, because it may take minutes and depends on
/// the files of one leader.
async fn into_response<T>(client: &Client, result: Result<Response<T>, Status>) -> Result<T> {
    match result {
        Ok(response) => Ok(response.into_inner()),
        Err(status) => Err(client.status_to_error(status).await),
    }
}
