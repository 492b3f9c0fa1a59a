//! `swarmctl cluster upgrade`. The client supplies the files of a release and shows the progress.
//! The managers run the upgrade, which continues if this command is interrupted.

mod progress;
mod start;

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use swarm_rpc::{FinalizeUpgradeRequest, GetUpgradeRequest, RollbackUpgradeRequest};

use crate::client::{Client, call};
use crate::output;

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct UpgradeFlags {
    /// Directory of the release, with manifest.json, its signature and the packages
    #[arg(required = true)]
    release: Option<PathBuf>,
    /// Directory of the release that the nodes run now, which they keep for a rollback (default:
    /// the directory next to RELEASE that is named after that version)
    #[arg(long, value_name = "DIR")]
    current: Option<PathBuf>,
    /// Run the checks and show the order of the nodes, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Exit once the upgrade has started
    #[arg(short, long, conflicts_with = "dry_run")]
    detach: bool,
    #[command(subcommand)]
    command: Option<UpgradeCommand>,
}

#[derive(Subcommand, Debug)]
enum UpgradeCommand {
    /// Show the cluster version, and the progress of each node
    Status,
    /// Reinstall the version from before the latest upgrade, unless it was finalized
    Rollback {
        /// Exit once the rollback has started
        #[arg(short, long)]
        detach: bool,
    },
    /// Enable the features of the version that all nodes run. This rules out a rollback
    Finalize,
}

impl UpgradeFlags {
    /// Runs the subcommand, or else starts an upgrade.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (started, detach) = match self.command {
            Some(UpgradeCommand::Status) => return status(client).await,
            Some(UpgradeCommand::Finalize) => return finalize(client).await,
            Some(UpgradeCommand::Rollback { detach }) => {
                (call!(client, rollback_upgrade, RollbackUpgradeRequest {})?.upgrade, detach)
            }
            None => {
                let release = self.release.context("specify the directory of a release")?;
                let plan = start::UpgradePlan::check(client, release, self.current).await?;
                if self.dry_run {
                    return plan.print_dry_run();
                }
                (plan.start(client).await?, self.detach)
            }
        };

        let started = started.context("the manager did not return the upgrade")?;
        output::line(progress::title(&started))?;
        if detach { Ok(()) } else { progress::follow(client, &started.id).await }
    }
}

async fn status(client: &Client) -> Result<()> {
    let status = call!(client, get_upgrade, GetUpgradeRequest {})?;
    Ok(output::multiline(&progress::format_status(&status))?)
}

async fn finalize(client: &Client) -> Result<()> {
    let version = call!(client, finalize_upgrade, FinalizeUpgradeRequest {})?.cluster_version;
    Ok(output::line(format_args!("The cluster version is {version}."))?)
}
