//! `swarmctl migrate`: moves the stacks of a Docker Swarm to this cluster, and back. The managers
//! run the moves, which continue if a command is interrupted. See `docs/design/migration.md`.

mod apply;
mod choices;
mod finish;
mod plan;
mod progress;
mod report;
mod status;
mod undo;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;
use crate::client::target::DaemonTarget;

/// Subcommands of `swarmctl migrate`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum MigrateCommand {
    /// Show what would move, differ or be blocked, and the expected downtime
    Plan(plan::PlanFlags),
    /// Move stacks from Docker Swarm to this cluster, one at a time
    Apply(apply::ApplyFlags),
    /// Show where each stack runs
    Status(status::StatusFlags),
    /// Return stacks to Docker Swarm, with the data that they have written since
    Undo(undo::UndoFlags),
    /// Delete Docker's services of the moved stacks. This rules out an undo
    Finish(finish::FinishFlags),
}

impl MigrateCommand {
    /// Runs the subcommand. Only `plan --from` needs no daemon.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        match self {
            Self::Plan(flags) => flags.run(target).await,
            Self::Apply(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Status(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Undo(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Finish(flags) => flags.run(&Client::connect(target).await?).await,
        }
    }
}
