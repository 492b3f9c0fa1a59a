//! `swarmctl network df`: shows used and free addresses, and the addresses required to scale a
//! service.

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::{NetworkUsage, PoolUsage};
use swarm_rpc::{GetAddressUsageRequest, GetAddressUsageResponse};

use crate::client::{Client, call};
use crate::output;
use crate::output::listing::{Column, Listing, TableFlags};
use crate::output::record::Record;
use crate::output::table;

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

#[derive(Args, Debug, Default)]
pub struct DfFlags {
    /// Estimate the addresses required to scale a service
    #[arg(long, value_name = "SERVICE=REPLICAS")]
    scale: Option<String>,
    #[command(flatten)]
    table: TableFlags,
    /// Networks to show (default: all)
    #[arg(value_name = "NETWORK")]
    networks: Vec<String>,
}

impl DfFlags {
    fn build_request(&self) -> Result<GetAddressUsageRequest> {
        let networks = self.networks.clone();
        let Some(scale) = &self.scale else {
            return Ok(GetAddressUsageRequest { networks, ..Default::default() });
        };

        let invalid = format!("invalid --scale \"{scale}\": expected SERVICE=REPLICAS");
        let Some((service, replicas)) = scale.split_once('=') else { bail!(invalid) };
        let replicas = replicas.parse().with_context(|| invalid.clone())?;
        if service.is_empty() {
            bail!(invalid);
        }

        Ok(GetAddressUsageRequest { networks, service: service.to_owned(), replicas })
    }

    /// Prints the usage of networks and pools, and the estimate for `--scale`.
    pub async fn run(self, client: &Client) -> Result<()> {
        let usage = call!(client, get_address_usage, self.build_request()?)?;
        let rows = usage.networks.iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.table.clone().into())?;

        if self.table.is_default_table() {
            output::multiline(&format_pools(&usage.pools))?;
            if let Some(scale) = &self.scale {
                output::line(format_args!("\n{}", format_estimate(scale, &usage)))?;
            }
        }
        Ok(())
    }
}

fn row(usage: &NetworkUsage) -> Record {
    Record::new()
        .set("ID", &usage.network_id)
        .set("Name", &usage.name)
        .set("Subnets", usage.subnets.join(", "))
        .set("Size", usage.size)
        .set("Services", usage.services)
        .set("Nodes", usage.nodes)
        .set("Tasks", usage.tasks)
        .set("Reserved", usage.reserved)
        .set("Free", usage.free)
        .set("AutoExpand", usage.auto_expand)
        .set("AdditionalTasks", usage.additional_tasks)
        .set("AdditionalNodes", usage.additional_nodes)
}

fn format_pools(pools: &[PoolUsage]) -> String {
    let mut lines = vec!["\nPOOL\tPREFIX\tSUBNETS\tUSED\tFREE".to_owned()];
    for PoolUsage { pool, prefix_length, subnets, free, .. } in pools {
        let used = subnets.saturating_sub(*free);
        lines.push(format!("{pool}\t/{prefix_length}\t{subnets}\t{used}\t{free}"));
    }
    table::align(&lines)
}

/// Formats the `--scale` estimate, with one line per affected network.
fn format_estimate(scale: &str, usage: &GetAddressUsageResponse) -> String {
    let lines: Vec<String> = usage
        .networks
        .iter()
        .filter(|network| network.additional_tasks > 0)
        .map(|network| network_estimate(scale, network))
        .collect();

    if lines.is_empty() {
        format!("{scale} requires no additional addresses")
    } else {
        lines.join("\n")
    }
}

fn network_estimate(scale: &str, network: &NetworkUsage) -> String {
    let NetworkUsage { name, additional_tasks, additional_nodes, free, auto_expand, .. } = network;
    let required = additional_tasks + additional_nodes;
    let outcome = match required.checked_sub(*free) {
        None | Some(0) => format!("{} would remain", free - required),
        Some(shortfall) if *auto_expand => {
            format!("{shortfall} short: another subnet will be added automatically")
        }
        Some(shortfall) => format!(
            "{shortfall} short: add a subnet with 'swarmctl network update --add-subnet CIDR \
             {name}'"
        ),
    };

    format!(
        "{scale} requires up to {required} addresses in network {name} ({additional_tasks} for \
         tasks, up to {additional_nodes} for nodes): {free} free, {outcome}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_reports_shortfall_with_hint() {
        let network = NetworkUsage {
            name: "app".into(),
            additional_tasks: 7,
            additional_nodes: 1,
            free: 3,
            ..NetworkUsage::default()
        };
        let message = network_estimate("web=10", &network);
        assert!(message.contains("up to 8 addresses in network app"), "{message}");
        assert!(message.contains("3 free, 5 short: add a subnet with"), "{message}");
        let expanding = NetworkUsage { auto_expand: true, ..network.clone() };
        assert!(
            network_estimate("web=10", &expanding)
                .ends_with("5 short: another subnet will be added automatically")
        );
        assert!(
            network_estimate("web=10", &NetworkUsage { free: 8, ..network })
                .ends_with("0 would remain")
        );
        let empty = GetAddressUsageResponse::default();
        assert_eq!(format_estimate("web=1", &empty), "web=1 requires no additional addresses");
    }

    #[test]
    fn parses_scale_argument() {
        let flags = |scale: &str| DfFlags { scale: Some(scale.into()), ..DfFlags::default() };
        assert_eq!(flags("web=9").build_request().unwrap().replicas, 9);
        for invalid in ["web", "web=x", "=3"] {
            assert!(flags(invalid).build_request().is_err(), "{invalid}");
        }
    }
}
