//! `swarmctl stack backup`: backs up the volumes of a stack together with its definition.

use anyhow::Result;
use clap::{Args, Subcommand};
use swarm_api::snapshot_ref::Cause;
use swarm_api::text::size::format_decimal;
use swarm_api::{Backup, SnapshotRef, id};
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{BackupStackRequest, ListStackBackupsRequest, RemoveStackSnapshotRequest};

use super::snapshot;
use crate::client::{Client, call};
use crate::commands::service::print_warnings;
use crate::error::interrupted;
use crate::input::accept::AcceptFlag;
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[("ID", "ID"), ("FINISHED", "Finished"), ("NOTE", "Note")];

/// Subcommands of `swarmctl stack backup`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum BackupCommand {
    /// Back up all volumes of a stack at one instant, with its services, secrets and variables
    Create(CreateFlags),
    /// List the backups of a stack, which need not exist
    #[command(alias = "list")]
    Ls(LsFlags),
}

impl BackupCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &client.with_repository_timeout();
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
        }
    }
}

// The stack and the target of its backups.
#[derive(Args, Debug)]
pub struct LocationFlags {
    /// Backup target (default: the target in the volumes' backup policies, or the only target)
    #[arg(long, value_name = "BACKUP_TARGET")]
    pub target: Option<String>,
    /// Stack name
    #[arg(value_name = "STACK")]
    pub stack: String,
}

#[derive(Args, Debug)]
pub struct CreateFlags {
    #[command(flatten)]
    accept: AcceptFlag,
    #[command(flatten)]
    location: LocationFlags,
}

impl CreateFlags {
    async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        let LocationFlags { target, stack } = self.location;
        let request =
            BackupStackRequest { stack: stack.clone(), target: target.unwrap_or_default() };
        let response = tokio::select! {
            response = async { call!(client, backup_stack, request) } => response?,
            _ = tokio::signal::ctrl_c() => {
                cancel(client, &stack).await?;
                return Err(interrupted());
            }
        };

        output::line(format!(
            "created backup {} in {} with {} (size: {}, added: {})",
            id::short(&response.id),
            response.target,
            response.volumes.join(", "),
            format_decimal(response.size_bytes),
            format_decimal(response.added_bytes)
        ))?;
        print_warnings(&response.warnings);
        Ok(())
    }
}

/// Stops the nodes' uploads, which would not become a backup of the stack without this command.
async fn cancel(client: &Client, stack: &str) -> Result<()> {
    let listed = snapshot::ls::fetch(client, stack).await?.into_iter();
    for SnapshotRef { id, .. } in
        listed.filter_map(|listed| listed.snapshot).filter(|taken| taken.cause() == Cause::Backup)
    {
        let request = RemoveStackSnapshotRequest { stack: stack.to_owned(), snapshot: id };
        call!(client, remove_stack_snapshot, request)?;
    }

    output::diagnostic("The backup was canceled");
    Ok(())
}

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
    #[command(flatten)]
    location: LocationFlags,
}

impl LsFlags {
    /// Lists the backups, oldest first.
    async fn run(self, client: &Client) -> Result<()> {
        let LocationFlags { target, stack } = self.location;
        let request = ListStackBackupsRequest { stack, target: target.unwrap_or_default() };
        let backups = call!(client, list_stack_backups, request)?.backups;

        let rows = backups.iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }
}

fn row(backup: &Backup) -> Record {
    let finished = backup.created_at.map(|time| output::format_time(time.seconds));
    Record::new()
        .set("ID", id::short(&backup.id))
        .set("Finished", finished.unwrap_or_default())
        .set("FinishedAt", rfc3339(backup.created_at.as_ref()))
        .set("Note", if backup.other_owner.is_empty() { "" } else { "other cluster" })
}
