//! `swarmctl migrate status`.

use anyhow::Result;
use clap::Args;
use swarm_api::text::sanitize::escape_single_line;
use swarm_client::migration::{describe_details, describe_location, describe_state};
use swarm_rpc::{GetMigrationStatusRequest, StackLocation};

use super::progress::describe_change;
use crate::client::{Client, call};
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] =
    &[("STACK", "Name"), ("LOCATION", "Location"), ("STATE", "State"), ("DETAILS", "_Details")];

#[derive(Args, Debug)]
pub struct StatusFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl StatusFlags {
    /// Lists the stacks of the Docker Swarm, including those that have moved.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = GetMigrationStatusRequest { include_docker: true };
        let status = call!(client.with_migration_timeout(), get_migration_status, request)?;

        let rows = status.stacks.iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)?;

        if !status.docker_error.is_empty() {
            output::warning(format_args!(
                "stacks that have never moved may be missing: {}",
                escape_single_line(&status.docker_error)
            ));
        }
        for stack in status.stacks.iter().filter(|stack| !stack.changed_service.is_empty()) {
            output::warning(describe_change(stack));
        }
        Ok(())
    }
}

fn row(stack: &StackLocation) -> Record {
    Record::new()
        .set("Name", &stack.name)
        .set("Location", describe_location(stack))
        .set("State", describe_state(stack))
        .set("Progress", &stack.progress)
        .set("Error", &stack.error)
        .set("ChangedService", &stack.changed_service)
        .set("_Details", describe_details(stack))
}
