//! `swarmctl volume rm`.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_client::engine::{Engine, EngineError, api_path};
use swarm_docker_types::volume::Volume;
use swarm_rpc::{RemoveVolumeRequest, VolumeCopyRole};
use tokio::time::{sleep, timeout};

use super::copy;
use super::lookup::{ClusterVolumes, OnWorker};
use crate::client::{Client, call};
use crate::{batch, output};

/// Maximum time to wait for a node to delete a managed volume.
const DELETION_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Do not fail if a volume does not exist
    #[arg(short, long)]
    force: bool,
    /// Delete the copies of a managed volume at once, even if it was already removed
    #[arg(long, conflicts_with = "node")]
    purge: bool,
    /// Node name or ID (default: the node of a managed volume, or the current node)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Volume names
    #[arg(value_name = "VOLUME", required = true, value_parser = NonEmptyStringValueParser::new())]
    volumes: Vec<String>,
}

impl RmFlags {
    /// Removes each volume.
    pub async fn run(self, client: &Client) -> Result<()> {
        batch::apply(&self.volumes, async |name| self.remove(client, name).await).await
    }

    async fn remove(&self, client: &Client, name: &str) -> Result<()> {
        let cluster = match self.node {
            Some(_) => None,
            None => ClusterVolumes::fetch(client, name, OnWorker::Silent).await?,
        };

        let request = RemoveVolumeRequest { volume: name.to_owned(), purge: self.purge };
        if let Some(cluster) = &cluster
            && let Some(summary) = cluster.managed()
        {
            call!(client, remove_volume, request)?;
            if summary.unavailable_reason.is_empty() && !summary.node_id.is_empty() {
                wait_until_deleted(&cluster.engine(client, summary), name).await;
            }
            return Ok(());
        }

        if self.purge {
            let copies = copy::ls::fetch(client, name).await?;
            if copies.iter().any(|copy| copy.role() == VolumeCopyRole::Removed) {
                call!(client, remove_volume, request)?;
                return Ok(());
            }
        }

        let result =
            Engine::new(client, self.node.as_deref()).remove_volume(name, self.force).await;
        if result.as_ref().is_err_and(EngineError::is_not_found)
            && let Some(ClusterVolumes { current_node, summaries }) = &cluster
            && let Some(remote) =
                summaries.iter().find(|summary| summary.node_id != current_node.node_id)
        {
            bail!(
                "volume {name} not found on this node: use --node {} to remove it there",
                remote.hostname
            );
        }
        Ok(result?)
    }
}

/// Waits until the node no longer has the volume, so that the next command does not see it.
async fn wait_until_deleted(engine: &Engine, name: &str) {
    let wait = async {
        while engine.get::<Volume>(api_path(&["volumes", name], &[])).await.is_ok() {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(DELETION_TIMEOUT, wait).await.is_err() {
        output::diagnostic(format_args!("warning: the node has not removed volume {name} yet"));
    }
}
