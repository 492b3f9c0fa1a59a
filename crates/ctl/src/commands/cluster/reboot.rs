//! `swarmctl cluster reboot`. The managers run the reboot, which continues if this command is
//! interrupted or its own host goes down.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use swarm_api::{ClusterReboot, UpgradeState};
use swarm_rpc::{CancelRebootRequest, GetRebootRequest, RebootRequest, RebootStatus};

use crate::client::{Client, call};
use crate::output::{self, table};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The managers wait as long for a host to return.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const SEE_STATUS: &str = "see 'swarmctl cluster reboot status'";
const WAITING: &str = "waiting";

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct RebootFlags {
    /// Reboot only the hosts that have installed a kernel, or another package that needs it
    #[arg(long)]
    if_required: bool,
    /// Do not wait for a service that cannot run all of its tasks (repeatable)
    #[arg(long, value_name = "SERVICE")]
    ignore_service: Vec<String>,
    /// Run the checks and show the order of the nodes, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Exit once the reboot has started
    #[arg(short, long, conflicts_with = "dry_run")]
    detach: bool,
    /// Nodes to reboot (default: all)
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    #[command(subcommand)]
    command: Option<RebootCommand>,
}

#[derive(Subcommand, Debug)]
enum RebootCommand {
    /// Show the progress of the latest reboot
    Status,
    /// Reboot no further host, or dismiss a reboot that has failed
    Cancel,
}

impl RebootFlags {
    /// Runs the subcommand, or else starts a reboot.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self.command {
            Some(RebootCommand::Status) => {
                let status = call!(client, get_reboot, GetRebootRequest {})?;
                Ok(output::multiline(&format_status(&status))?)
            }
            Some(RebootCommand::Cancel) => {
                call!(client, cancel_reboot, CancelRebootRequest {})?;
                Ok(output::line("No further node will be rebooted.")?)
            }
            None => self.start(client).await,
        }
    }

    async fn start(self, client: &Client) -> Result<()> {
        let request = RebootRequest {
            nodes: self.nodes,
            if_required: self.if_required,
            ignored_services: self.ignore_service,
        };
        let patient = &client.with_upgrade_timeout();
        let status = if self.dry_run {
            call!(patient, check_reboot, request)?
        } else {
            call!(patient, start_reboot, request)?
        };
        if status.node_names.is_empty() {
            return Ok(output::line("No node needs a reboot.")?);
        }

        let names = status.node_names.join(", ");
        if self.dry_run {
            return Ok(output::line(format_args!("Would reboot {names}, in this order."))?);
        }
        output::line(format_args!("Rebooting {names}. If this command ends early, {SEE_STATUS}."))?;
        if self.detach {
            return Ok(());
        }
        follow(client, &status.reboot.unwrap_or_default().id).await
    }
}

/// Prints each change until the reboot `id` has ended. Fails unless it has completed.
async fn follow(client: &Client, id: &str) -> Result<()> {
    // The host to which this client is connected reboots too.
    let client = &client.with_outage_timeout(OUTAGE_TIMEOUT);
    let mut printed = Vec::new();
    let mut last_obstacle = String::new();

    loop {
        let RebootStatus { reboot, node_names, obstacle } =
            call!(client, get_reboot, GetRebootRequest {})
                .with_context(|| format!("the progress is unknown: {SEE_STATUS}"))?;
        let Some(reboot) = reboot.filter(|reboot| reboot.id == id) else {
            bail!("another command has replaced this one: {SEE_STATUS}");
        };

        printed.resize(node_names.len(), WAITING);
        for (index, (name, previous)) in node_names.iter().zip(&mut printed).enumerate() {
            let progress = node_progress(&reboot, index);
            if std::mem::replace(previous, progress) != progress && progress != WAITING {
                output::line(format_args!("{name}: {progress}"))?;
            }
        }
        if obstacle != last_obstacle && !obstacle.is_empty() {
            output::line(format_args!("Waiting: {obstacle}"))?;
        }
        last_obstacle = obstacle;

        match reboot.state() {
            UpgradeState::Running => tokio::time::sleep(POLL_INTERVAL).await,
            UpgradeState::Failed => bail!("the reboot stopped: {}", reboot.error),
            _ if reboot.is_canceled => bail!("the reboot was canceled: {SEE_STATUS}"),
            _ => return Ok(output::line("The nodes have rebooted, and their services are back.")?),
        }
    }
}

fn node_progress(reboot: &ClusterReboot, index: usize) -> &'static str {
    let done_count = reboot.done_count as usize;
    match &reboot.current {
        _ if index < done_count => "rebooted",
        Some(current) if index == done_count && current.boot_id.is_empty() => "draining",
        Some(_) if index == done_count => "rebooting",
        _ => WAITING,
    }
}

fn format_status(status: &RebootStatus) -> String {
    let Some(reboot) = &status.reboot else { return "No reboot has been started.\n".to_owned() };
    let state = match reboot.state() {
        UpgradeState::Running if status.obstacle.is_empty() => "running".to_owned(),
        UpgradeState::Running => format!("waiting: {}", status.obstacle),
        UpgradeState::Failed => format!("failed: {}", reboot.error),
        _ if reboot.is_canceled => "canceled".to_owned(),
        _ => "completed".to_owned(),
    };

    let mut rows = vec!["NODE\tPROGRESS".to_owned()];
    for (index, name) in status.node_names.iter().enumerate() {
        rows.push(format!("{name}\t{}", node_progress(reboot, index)));
    }
    format!("Reboot: {state}\n\n{}", table::align(&rows))
}
