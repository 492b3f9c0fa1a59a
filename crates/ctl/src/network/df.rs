//! `swarmctl network df`: shows used and free addresses, and how many a change would need.

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::{Value, json};
use swarm_api::{GetAddressUsageRequest, GetAddressUsageResponse, NetworkUsage, PoolUsage};

use crate::client::{Client, call};
use crate::listing::{Column, Listing, TableFlags};
use crate::{output, table};

const COLUMNS: &[Column] = &[
    ("NETWORK", "Name"),
    ("SUBNETS", "Subnets"),
    ("SIZE", "Size"),
    ("SERVICES", "Services"),
    ("NODES", "Nodes"),
    ("TASKS", "Tasks"),
    ("RESERVED", "Reserved"),
    ("FREE", "Free"),
];

/// Flags of `network df`.
#[derive(Args, Debug, Default)]
pub struct DfFlags {
    /// What it would take to scale a service
    #[arg(long, value_name = "SERVICE=REPLICAS")]
    scale: Option<String>,
    #[command(flatten)]
    table: TableFlags,
    /// Networks; all if none is named
    #[arg(value_name = "NETWORK")]
    networks: Vec<String>,
}

impl DfFlags {
    fn request(&self) -> Result<GetAddressUsageRequest> {
        let networks = self.networks.clone();
        let Some(scale) = &self.scale else {
            return Ok(GetAddressUsageRequest { networks, ..Default::default() });
        };
        let invalid = || format!("invalid --scale \"{scale}\": use SERVICE=REPLICAS");
        let (service, replicas) = scale.split_once('=').with_context(invalid)?;
        let replicas = replicas.parse().with_context(invalid)?;
        if service.is_empty() {
            bail!(invalid());
        }
        Ok(GetAddressUsageRequest { networks, service: service.to_owned(), replicas })
    }

    /// Shows networks, pools, and how many addresses the change would need.
    pub async fn run(self, client: &Client) -> Result<()> {
        let usage = call!(client, get_address_usage, self.request()?)?;
        let rows = usage.networks.iter().map(row).collect();
        Listing { columns: COLUMNS, rows, key: "ID" }.print(&self.table.clone().into())?;
        if self.table.is_plain() {
            output::multiline(&pools(&usage.pools))?;
            if let Some(scale) = &self.scale {
                output::line(format_args!("\n{}", estimate(scale, &usage)))?;
            }
        }
        Ok(())
    }
}

fn row(usage: &NetworkUsage) -> Value {
    json!({
        "ID": usage.network_id,
        "Name": usage.name,
        "Subnets": usage.subnets.join(", "),
        "Size": usage.size,
        "Services": usage.services,
        "Nodes": usage.nodes,
        "Tasks": usage.tasks,
        "Reserved": usage.reserved,
        "Free": usage.free,
        "Grows": usage.auto_expand,
        "MoreTasks": usage.additional_tasks,
        "MoreNodes": usage.additional_nodes,
    })
}

fn pools(pools: &[PoolUsage]) -> String {
    let mut lines = vec!["\nPOOL\tEACH\tSUBNETS\tUSED\tFREE".to_owned()];
    lines.extend(pools.iter().map(|p| {
        let used = p.subnets.saturating_sub(p.free);
        format!("{}\t/{}\t{}\t{used}\t{}", p.pool, p.prefix_length, p.subnets, p.free)
    }));
    table::align(&lines)
}

/// Explains whether the change is possible, one line per network.
fn estimate(scale: &str, usage: &GetAddressUsageResponse) -> String {
    let affected = usage.networks.iter().filter(|n| n.additional_tasks > 0);
    let lines: Vec<String> = affected.map(|n| network_estimate(scale, n)).collect();
    if lines.is_empty() { format!("{scale} takes no more addresses") } else { lines.join("\n") }
}

fn network_estimate(scale: &str, network: &NetworkUsage) -> String {
    let NetworkUsage { name, additional_tasks, additional_nodes, free, auto_expand, .. } = network;
    let required = additional_tasks + additional_nodes;
    let outcome = match required.checked_sub(*free) {
        None | Some(0) => format!("{} stay free", free - required),
        Some(shortfall) if *auto_expand => {
            format!("{shortfall} too few: it gets another subnet by itself")
        }
        Some(shortfall) => format!(
            "{shortfall} too few: grow it with 'swarmctl network update --add-subnet CIDR {name}'"
        ),
    };
    format!(
        "{scale} takes up to {required} addresses of network {name} ({additional_tasks} for tasks, up to \
         {additional_nodes} for nodes): {free} are free, {outcome}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_reports_shortfall_and_remedy() {
        let network = NetworkUsage {
            name: "app".into(),
            additional_tasks: 7,
            additional_nodes: 1,
            free: 3,
            ..NetworkUsage::default()
        };
        let message = network_estimate("web=10", &network);
        assert!(message.contains("up to 8 addresses of network app"), "{message}");
        assert!(message.contains("3 are free, 5 too few: grow it with"), "{message}");
        let expanding = NetworkUsage { auto_expand: true, ..network.clone() };
        assert!(
            network_estimate("web=10", &expanding)
                .ends_with("5 too few: it gets another subnet by itself")
        );
        assert!(
            network_estimate("web=10", &NetworkUsage { free: 8, ..network })
                .ends_with("0 stay free")
        );
        let empty = GetAddressUsageResponse::default();
        assert_eq!(estimate("web=1", &empty), "web=1 takes no more addresses");
    }

    #[test]
    fn parses_scale_argument() {
        let flags = |scale: &str| DfFlags { scale: Some(scale.into()), ..DfFlags::default() };
        assert_eq!(flags("web=9").request().unwrap().replicas, 9);
        for invalid in ["web", "web=x", "=3"] {
            assert!(flags(invalid).request().is_err(), "{invalid}");
        }
    }
}
