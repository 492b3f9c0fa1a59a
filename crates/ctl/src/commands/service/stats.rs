//! `swarmctl service stats`: current and historical resource usage of services.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use swarm_rpc::ListServicesRequest;

use super::find;
use super::ls::format_replicas;
use crate::client::{Client, call};
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, Listing};
use crate::view::usage::UsageFlags;

const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("REPLICAS", "Replicas"),
    ("CPU %", "CPUPerc"),
    ("MEM USAGE", "MemUsage"),
    ("NET I/O", "NetIO"),
];
const HISTORY_COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("REPLICAS", "Replicas"),
    ("CPU %", "CPUPerc"),
    ("MEAN / MAX", "CPUMeanMax"),
    ("TREND", "CPUTrend"),
    ("MEM USAGE", "MemUsage"),
    ("MEAN / MAX", "MemMeanMax"),
    ("NET I/O", "NetIO"),
];

#[derive(Args, Debug)]
pub struct StatsFlags {
    #[command(flatten)]
    usage: UsageFlags,
    /// Service names or IDs (default: all services)
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl StatsFlags {
    /// Prints the resource usage of each service, summed over its tasks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut selected_ids = BTreeSet::new();
        for reference in &self.services {
            selected_ids.insert(find(client, reference).await?.id);
        }

        let request = ListServicesRequest { omit_history: true, ..Default::default() };
        let response = call!(client, list_services, request)?;
        let mut services = response.services;
        services.retain(|service| selected_ids.is_empty() || selected_ids.contains(&service.id));
        services.sort_by(|a, b| natural_cmp(a.spec_name(), b.spec_name()));

        let ids: Vec<String> = services.iter().map(|service| service.id.clone()).collect();
        let usage = self.usage.fetch(client, &ids).await?;
        let rows = services.iter().map(|service| {
            usage
                .cells(&usage.data.services, &service.id)
                .set("ID", swarm_api::id::short(&service.id))
                .set("Name", service.spec_name())
                .set("Replicas", format_replicas(service, response.counts.get(&service.id)))
        });
        let columns = if self.usage.has_history() { HISTORY_COLUMNS } else { COLUMNS };
        Listing { columns, rows: rows.collect(), quiet_field: "ID" }.print(&self.usage.list)
    }
}
