//! `swarmctl stack ls`.

use anyhow::Result;
use clap::Args;
use swarm_api::{ListStacksRequest, StackSummary};

use crate::client::{Client, call};
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[("NAME", "Name"), ("SERVICES", "Services")];

/// Options for `stack ls`.
#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists stacks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut stacks = call!(client, list_stacks, ListStacksRequest {})?.stacks;
        stacks.sort_by(|a, b| natural_cmp(&a.name, &b.name));
        let row = |stack| {
            let StackSummary { name, services, revision, .. } = stack;
            Record::new()
                .set("Name", name)
                .set("Services", services.to_string())
                .set("Revision", revision)
        };
        let rows = stacks.into_iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)
    }
}
