//! `swarmctl migrate undo`.

use anyhow::Result;
use clap::Args;
use swarm_api::MigrationSide;
use swarm_api::text::sanitize::escape_single_line;
use swarm_rpc::UndoMigrationRequest;

use super::progress::DetachFlag;
use crate::client::{Client, call};
use crate::error::join_errors;
use crate::input::accept::AcceptFlag;
use crate::output;

#[derive(Args, Debug)]
pub struct UndoFlags {
    /// Stacks to return (default: all that have moved or are moving)
    #[arg(value_name = "STACK")]
    stacks: Vec<String>,
    /// Overwrite the changes that were made on Docker since the move began
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    accept: AcceptFlag,
    #[command(flatten)]
    detach: DetachFlag,
}

impl UndoFlags {
    /// Returns the stacks to Docker.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        let request = UndoMigrationRequest { stacks: self.stacks, force: self.force };
        let response = call!(client.with_migration_timeout(), undo_migration, request)?;
        for warning in &response.warnings {
            output::warning(escape_single_line(warning));
        }

        if response.stacks.is_empty() {
            return Ok(output::line("There are no stacks to return.")?);
        }
        join_errors(self.detach.wait(client, &response.stacks, MigrationSide::Docker).await?)
    }
}
