//! `swarmctl migrate apply`.

use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::Args;
use swarm_api::MigrationSide;
use swarm_rpc::ApplyMigrationRequest;

use super::choices::ChoiceFlags;
use super::progress::DetachFlag;
use super::report;
use crate::client::{Client, call};
use crate::error::join_errors;
use crate::output;

#[derive(Args, Debug)]
pub struct ApplyFlags {
    /// Stacks to move (default: all)
    #[arg(value_name = "STACK")]
    stacks: Vec<String>,
    #[command(flatten)]
    choices: ChoiceFlags,
    /// Time for the tasks of a stack to become ready, after which it returns to Docker (default:
    /// 5m)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    timeout: Option<Duration>,
    /// Overwrite the changes that were made on Docker since the move began
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    detach: DetachFlag,
}

impl ApplyFlags {
    /// Moves the stacks that can move. Fails afterwards if any other is blocked.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = ApplyMigrationRequest {
            stacks: self.stacks,
            choices: Some(self.choices.to_choices()?),
            ready_timeout: self.timeout.map(swarm_api::time::to_proto),
            force: self.force,
        };
        let response = call!(client.with_migration_timeout(), apply_migration, request)?;
        if response.stacks.is_empty() && response.blocked.is_empty() {
            return Ok(output::line("There are no stacks to move.")?);
        }

        for stack in &response.blocked {
            output::diagnostic(report::format_blocked(stack));
        }

        let mut errors = self.detach.wait(client, &response.stacks, MigrationSide::Cluster).await?;
        for stack in &response.blocked {
            errors.push(anyhow!("{}", report::describe_blocked(stack)));
        }
        join_errors(errors)
    }
}
