//! `swarmctl context ls`.

use anyhow::Result;
use clap::Args;
use swarm_client::config::context::Context;
use swarm_client::config::store::{ContextStore, DEFAULT_CONTEXT};

use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] =
    &[("NAME", "_Name"), ("DESCRIPTION", "Description"), ("ENDPOINT", "DockerEndpoint")];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists contexts.
    pub fn run(self) -> Result<()> {
        let store = ContextStore::open()?;
        let current = store.effective_name()?;
        let mut entries = store.list()?;
        entries.push(store.get(DEFAULT_CONTEXT)?);
        entries.sort_by(|a, b| natural_cmp(&a.name, &b.name));

        let rows = entries.iter().map(|context| row(context, &current)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)
    }
}

fn row(context: &Context, current: &str) -> Record {
    let is_current = context.name == current;
    let mark = if is_current { " *" } else { "" };
    Record::new()
        .set("Name", &context.name)
        .set("_Name", format!("{}{mark}", context.name))
        .set("Current", is_current)
        .set("Description", &context.description)
        .set("DockerEndpoint", context.hosts.join(", "))
}
