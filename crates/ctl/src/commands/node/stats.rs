//! `swarmctl node stats`: current and historical resource usage of nodes.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use swarm_rpc::ListNodesRequest;

use super::find;
use crate::client::{Client, call};
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, Listing};
use crate::view::usage::UsageFlags;

const COLUMNS: &[Column] = &[
    ("HOSTNAME", "Hostname"),
    ("CPU %", "CPUPerc"),
    ("MEM USAGE", "MemUsage"),
    ("DISK", "Disk"),
    ("NET I/O", "NetIO"),
];
const HISTORY_COLUMNS: &[Column] = &[
    ("HOSTNAME", "Hostname"),
    ("CPU %", "CPUPerc"),
    ("MEAN / MAX", "CPUMeanMax"),
    ("TREND", "CPUTrend"),
    ("MEM USAGE", "MemUsage"),
    ("MEAN / MAX", "MemMeanMax"),
    ("DISK", "Disk"),
    ("NET I/O", "NetIO"),
];

#[derive(Args, Debug)]
pub struct StatsFlags {
    #[command(flatten)]
    usage: UsageFlags,
    /// Node names or IDs, or "self" (default: all nodes)
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

impl StatsFlags {
    /// Prints the resource usage of each host, including processes outside containers.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut selected_ids = BTreeSet::new();
        for reference in &self.nodes {
            selected_ids.insert(find(client, reference).await?.id);
        }

        let mut nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
        nodes.retain(|node| selected_ids.is_empty() || selected_ids.contains(&node.id));
        nodes.sort_by(|a, b| natural_cmp(a.hostname(), b.hostname()));

        let ids: Vec<String> = nodes.iter().map(|node| node.id.clone()).collect();
        let usage = self.usage.fetch(client, &ids).await?;
        let rows = nodes.iter().map(|node| {
            let cells = usage.cells(&usage.data.nodes, &node.id);
            cells.set("ID", &node.id).set("Hostname", node.hostname())
        });
        let columns = if self.usage.has_history() { HISTORY_COLUMNS } else { COLUMNS };
        Listing { columns, rows: rows.collect(), quiet_field: "ID" }.print(&self.usage.list)
    }
}
