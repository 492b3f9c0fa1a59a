//! `swarmctl network ls`.

use anyhow::Result;
use clap::Args;
use swarm_docker_types::network::NetworkInspect;
use swarm_spec::filter::{BOOL_VALUES, Filter, FilterSet};

use super::NodeFlag;
use crate::client::Client;
use crate::input::filter::FilterKeys;
use crate::input::labels;
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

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

fn row(network: &NetworkInspect, no_trunc: bool) -> Record {
    let id = network.id.as_str();
    Record::new()
        .set("ID", if no_trunc { id } else { swarm_api::id::short(id) })
        .set("Name", &network.name)
        .set("Driver", &network.driver)
        .set("Scope", &network.scope)
        .set("IPv4", network.enable_ipv4)
        .set("IPv6", network.enable_ipv6)
        .set("Internal", network.internal)
        .set("Labels", labels::join(Some(&network.labels)))
        .set("_Labels", &network.labels)
        .set("CreatedAt", &network.created)
}
