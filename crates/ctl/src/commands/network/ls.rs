//! `swarmctl network ls`.

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use swarm_api::filter::{BOOL_VALUES, Filter, FilterSet};
use swarm_docker_types::network::NetworkInspect;

use super::NodeFlag;
use crate::client::Client;
use crate::input::filter::FilterKeys;
use crate::input::labels;
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, ListFlags, Listing};

const COLUMNS: &[Column] =
    &[("NETWORK ID", "ID"), ("NAME", "Name"), ("DRIVER", "Driver"), ("SCOPE", "Scope")];

const FILTERS: FilterKeys = FilterKeys(&[
    ("dangling", BOOL_VALUES),
    ("driver", &[]),
    ("id", &[]),
    ("label", &[]),
    ("name", &[]),
    ("scope", &["swarm", "local", "global"]),
    ("type", &["custom", "builtin"]),
]);

/// Options for `network ls`.
#[derive(Args, Debug)]
pub struct LsFlags {
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    node: NodeFlag,
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the node's networks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let filters = FilterSet::from(self.filter.as_slice()).to_json().to_string();
        let mut networks = self.node.engine(client).list_networks(&filters).await?;
        networks.sort_by(|a, b| natural_cmp(&a.name, &b.name));
        let rows = networks.iter().map(|network| row(network, self.no_trunc)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }
}

fn row(network: &NetworkInspect, no_trunc: bool) -> Value {
    let id = network.id.as_str();
    json!({
        "ID": if no_trunc { id } else { swarm_api::id::short(id) },
        "Name": network.name,
        "Driver": network.driver,
        "Scope": network.scope,
        "IPv4": network.enable_ipv4,
        "IPv6": network.enable_ipv6,
        "Internal": network.internal,
        "Labels": labels::join(Some(&network.labels)),
        "_Labels": network.labels,
        "CreatedAt": network.created,
    })
}
