//! `swarmctl volume inspect`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::Value;
use swarm_api::{BackupStatus, Volume, VolumeOperation};
use swarm_client::engine::{Engine, EngineError, api_path};
use swarm_client::volume::phase_name;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::VolumeSummary;

use super::lookup::{ClusterVolumes, OnWorker, to_docker_volume};
use super::{backup, copy};
use crate::client::Client;
use crate::output::record::Record;
use crate::view::inspect::{FormatFlags, print};
use crate::{batch, output};

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    format: FormatFlags,
    /// Show the volume as this node reports it, without the cluster state (default: search all
    /// nodes)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Volume names
    #[arg(value_name = "VOLUME", required = true, value_parser = NonEmptyStringValueParser::new())]
    volumes: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on each volume.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (volumes, errors) =
            batch::find_all(&self.volumes, async |name| self.find(client, name).await).await;
        print(&volumes, errors, &self.format)
    }

    /// Returns the managed volume with this name, or else the volume on the current node, or else
    /// on any node.
    async fn find(&self, client: &Client, name: &str) -> Result<Value> {
        let engine = Engine::new(client, self.node.as_deref());
        let cluster = match self.node {
            Some(_) => None,
            None => ClusterVolumes::fetch(client, name, OnWorker::Silent).await?,
        };
        let Some(cluster) = cluster else { return Ok(get(&engine, name).await?) };

        if let Some(summary) = cluster.managed() {
            let document = get_managed(&cluster.engine(client, summary), summary).await?;
            let copies: Vec<Record> =
                copy::ls::fetch(client, name).await?.iter().map(copy::ls::row).collect();
            let state = state(summary).set("Copies", copies);
            return Ok(Record::new().merge(document).set("Cluster", state).into());
        }

        match get(&engine, name).await {
            Ok(document) => {
                let node_id = &cluster.current_node.node_id;
                match cluster.summaries.iter().find(|summary| summary.node_id == *node_id) {
                    Some(summary) => Ok(with_cluster_state(document, summary)),
                    None => Ok(document),
                }
            }
            Err(error) if error.is_not_found() => {
                let summary = cluster.summaries.first().ok_or(error)?;
                let document = get(&cluster.engine(client, summary), name).await?;
                Ok(with_cluster_state(document, summary))
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn with_cluster_state(document: Value, summary: &VolumeSummary) -> Value {
    Record::new().merge(document).set("Cluster", state(summary)).into()
}

async fn get(engine: &Engine, name: &str) -> Result<Value, EngineError> {
    engine.get(api_path(&["volumes", name], &[])).await
}

/// Returns the node's document for a managed volume, or the fields that the managers know if the
/// node cannot provide it.
async fn get_managed(engine: &Engine, summary: &VolumeSummary) -> Result<Value> {
    if summary.unavailable_reason.is_empty() && !summary.node_id.is_empty() {
        match get(engine, &summary.name).await {
            Ok(document) => return Ok(document),
            // The node creates the volume when the first task starts.
            Err(error) if error.is_not_found() => {}
            Err(error) => {
                output::diagnostic(format_args!("warning: {}: {error}", summary.hostname))
            }
        }
    }
    Ok(serde_json::to_value(to_docker_volume(summary))?)
}

/// Returns the value of the `Cluster` field.
fn state(summary: &VolumeSummary) -> Record {
    let record = Record::new()
        .set("Managed", summary.volume.is_some())
        .set("Node", &summary.hostname)
        .set("NodeID", &summary.node_id)
        .set("SizeBytes", summary.size_bytes)
        .set("Services", &summary.services);

    let Some(volume) = &summary.volume else { return record };
    let Volume { operation, history, backup, .. } = volume;
    record
        .set("ID", &volume.id)
        .set("Generation", volume.generation)
        .set("UnavailableReason", &summary.unavailable_reason)
        .set("Operation", operation.as_ref().map(operation_record))
        .set("History", history.iter().map(operation_record).collect::<Vec<_>>())
        .set("Backup", backup.as_ref().map(backup_record))
        .set("BackupProblems", &summary.backup_problems)
}

fn operation_record(operation: &VolumeOperation) -> Record {
    let progress = operation.progress.clone().unwrap_or_default();
    let error = if operation.error.is_empty() { &progress.error } else { &operation.error };
    Record::new()
        .set("ID", &operation.id)
        .set("Kind", operation.kind().noun())
        .set("Phase", phase_name(operation.phase()))
        .set("NodeID", &operation.node_id)
        .set("Automatic", operation.automatic)
        .set("Reason", &operation.reason)
        .set("Target", &operation.target)
        .set("BackupID", progress.backup.as_ref().map_or(&operation.backup_id, |backup| &backup.id))
        .set("DoneBytes", progress.done_bytes)
        .set("TotalBytes", progress.total_bytes)
        .set("StartedAt", rfc3339(operation.started_at.as_ref()))
        .set("PhaseChangedAt", rfc3339(operation.phase_changed_at.as_ref()))
        .set("Error", error)
}

fn backup_record(status: &BackupStatus) -> Record {
    Record::new()
        .set("Target", &status.target)
        .set("Last", status.last.as_ref().map(|last| backup::ls::row(last, true)))
        .set("Error", &status.error)
        .set("Schedule", &status.schedule)
        .set("NextBackupAt", rfc3339(status.next_backup_at.as_ref()))
        .set("VerifiedAt", rfc3339(status.verified_at.as_ref()))
        .set("VerifyError", &status.verify_error)
        .set("VerifySchedule", &status.verify_schedule)
        .set("NextVerifyAt", rfc3339(status.next_verify_at.as_ref()))
}
