//! `swarmctl cluster snapshot save`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::id;
use swarm_api::text::size;
use swarm_rpc::{SaveSnapshotRequest, SnapshotInfo, UploadSnapshotRequest};

use super::key;
use crate::client::Client;
use crate::output;
use crate::output::partial_file::PartialFile;

#[derive(Args, Debug)]
pub struct SaveFlags {
    /// Overwrite the file if it exists
    #[arg(short, long)]
    force: bool,
    /// Do not display the recovery key
    #[arg(short, long)]
    quiet: bool,
    /// Save the snapshot to a backup target instead of a file. The target's password opens it
    #[arg(long, value_name = "NAME", conflicts_with_all = ["file", "force", "quiet"])]
    target: Option<String>,
    /// Output file
    #[arg(value_name = "FILE", required_unless_present = "target")]
    file: Option<PathBuf>,
}

impl SaveFlags {
    /// Saves the cluster state, including all acknowledged changes. A file is encrypted with the
    /// recovery key, and an upload with the password of its target.
    pub async fn run(self, client: &Client) -> Result<()> {
        if let Some(target) = self.target {
            return upload(client, target).await;
        }

        save(client, &self.file.context("FILE is required")?, self.force).await?;
        if self.quiet {
            return Ok(());
        }
        output::line("")?;
        key::print_key(client).await
    }
}

async fn upload(client: &Client, target: String) -> Result<()> {
    let request = UploadSnapshotRequest { target: target.clone() };
    let backup = match client.snapshot_uploads().upload_snapshot(request).await {
        Ok(response) => response.into_inner().backup.unwrap_or_default(),
        Err(status) => return Err(client.status_to_error(status).await),
    };

    let id = id::short(&backup.id);
    let size = size::format_decimal(backup.size_bytes);
    output::line(format_args!("Saved the cluster state (snapshot {id}, {size}) to {target}."))?;
    Ok(())
}

async fn save(client: &Client, file: &Path, overwrite: bool) -> Result<()> {
    let name = file.display().to_string();
    if file.exists() && !overwrite {
        bail!("{name} already exists: choose another name or use --force to overwrite it");
    }

    let mut partial = PartialFile::create(file)?;
    let info = download_snapshot(client, &mut partial).await?;
    partial.finish(overwrite).with_context(|| format!("failed to write {name}"))?;

    let position = format!("index {}, term {}", info.index, info.term);
    let size = size::format_decimal(info.size_bytes);
    output::line(format_args!("Saved the cluster state ({position}, {size}) to {name}."))?;
    Ok(())
}

async fn download_snapshot(client: &Client, partial: &mut PartialFile) -> Result<SnapshotInfo> {
    let mut chunks = match client.snapshots().save_snapshot(SaveSnapshotRequest {}).await {
        Ok(response) => response.into_inner(),
        Err(status) => return Err(client.status_to_error(status).await),
    };

    let mut received_bytes = 0;
    loop {
        let chunk = match chunks.message().await {
            Ok(chunk) => chunk.context("snapshot transfer was interrupted: try again")?,
            Err(status) => return Err(client.status_to_error(status).await),
        };

        partial.write(&chunk.data)?;
        received_bytes += chunk.data.len() as u64;
        // Only the last chunk has the information, which confirms that nothing is missing.
        if let Some(info) = chunk.info {
            if info.size_bytes != received_bytes {
                bail!(
                    "incomplete snapshot: received {received_bytes} of {} bytes; try again",
                    info.size_bytes
                );
            }
            return Ok(info);
        }
    }
}
