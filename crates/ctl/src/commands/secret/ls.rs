//! `swarmctl secret ls`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::filter::{Filter, FilterSet};
use swarm_api::object::Stored;
use swarm_api::{ListSecretsRequest, Secret};
use swarm_docker_types::display::format_ago;

use crate::client::{Client, call};
use crate::input::filter::FilterKeys;
use crate::input::labels;
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("DRIVER", "Driver"),
    ("CREATED", "CreatedAt"),
    ("UPDATED", "UpdatedAt"),
];

const FILTERS: FilterKeys = FilterKeys(&[("id", &[]), ("label", &[]), ("name", &[])]);

/// Options for `secret ls`.
#[derive(Args, Debug)]
pub struct LsFlags {
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the secrets that match the filters.
    pub async fn run(self, client: &Client) -> Result<()> {
        let filters = FilterSet::from(self.filter.as_slice());
        let request = ListSecretsRequest { filters: Some(filters.to_object_filters()) };
        let mut secrets = call!(client, list_secrets, request)?.secrets;
        secrets.retain(|secret| filters.match_labels("label", secret.labels()));
        secrets.sort_by(|a, b| natural_cmp(a.name(), b.name()));
        let now = SystemTime::now();
        let rows = secrets.iter().map(|secret| row(secret, now)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }
}

fn row(secret: &Secret, now: SystemTime) -> Record {
    let meta = secret.meta.unwrap_or_default();
    Record::new()
        .set("ID", &secret.id)
        .set("Name", secret.name())
        .set("Driver", "")
        .set("CreatedAt", format_ago(meta.created_at.as_ref(), now))
        .set("UpdatedAt", format_ago(meta.updated_at.as_ref(), now))
        .set("Labels", labels::join(secret.labels()))
        .set("_Labels", secret.labels())
}
