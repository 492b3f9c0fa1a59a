//! `swarmctl scan db`: manages the vulnerability database.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Result;
use clap::Subcommand;
use swarm_api::ScanDatabase;
use swarm_rpc::{ImportScanDatabaseRequest, UpdateScanDatabaseRequest};

use super::upload::Upload;
use super::{into_response, status};
use crate::client::Client;
use crate::output;

/// Subcommands of `scan db`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum DbCommand {
    /// Replace the database with one of Grype's archives, for clusters without internet access
    Import {
        /// Archive (.tar.zst or .tar.gz) or SQLite file
        file: PathBuf,
    },
    /// Download the latest database now
    Update,
    /// Show the age of the database and the result of the last update
    Status(status::StatusFlags),
}

impl DbCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Import { file } => import(client, &file).await,
            Self::Update => update(client).await,
            Self::Status(flags) => flags.run(client).await,
        }
    }
}

async fn import(client: &Client, path: &Path) -> Result<()> {
    let upload = Upload::open(path).await?;
    status::fetch_config(client).await?;

    let request = ImportScanDatabaseRequest { file: Some(upload.send(client).await?) };
    let response = client.scanner().import_scan_database(request).await;
    print_result("Imported the", &into_response(client, response).await?)
}

/// Downloads the database if a newer one is available.
pub async fn update(client: &Client) -> Result<()> {
    status::fetch_config(client).await?;
    let response = client.scanner().update_scan_database(UpdateScanDatabaseRequest {}).await;
    let response = into_response(client, response).await?;
    let action = if response.is_updated { "Downloaded the" } else { "Using the latest" };
    print_result(action, &response.database.unwrap_or_default())
}

/// Prints a line that starts with `action`, and a warning if the database is outdated.
pub fn print_result(action: &str, database: &ScanDatabase) -> Result<()> {
    let now = SystemTime::now();
    let description = status::describe_database(database, now);
    output::line(format_args!("{action} vulnerability database ({description})"))?;
    if let Some(warning) = database.outdated_warning(now) {
        output::warning(warning);
    }
    Ok(())
}
