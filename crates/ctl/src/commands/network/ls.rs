//! `swarmctl network ls`.

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use swarm_api::object::Stored;
use swarm_api::{ListNetworksRequest, Network};

use super::{in_use, predefined};
use crate::client::{Client, call};
use crate::filter::{BOOL_VALUES, Filter, FilterKeys, FilterSet};
use crate::labels;
use crate::listing::{Column, ListFlags, Listing};
use crate::natural_sort::natural_cmp;
use swarm_docker_types::time::rfc3339;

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
    list: ListFlags,
}

impl LsFlags {
    /// Lists networks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let filters = FilterSet::from(self.filter.as_slice());
        let mut networks = call!(client, list_networks, ListNetworksRequest::default())?.networks;
        networks.extend(predefined::all());
        if !filters.values("dangling").is_empty() {
            let used = in_use::network_ids(client).await?;
            let is_dangling = |n: &Network| !is_builtin(n) && !used.contains(&n.id);
            networks.retain(|n| filters.allows("dangling", |v| is_true(v) == is_dangling(n)));
        }
        networks.retain(|network| matches_filters(network, &filters));
        networks.sort_by(|a, b| natural_cmp(a.name(), b.name()));
        let rows = networks.iter().map(|network| row(network, self.no_trunc)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }
}

fn is_true(value: &str) -> bool {
    matches!(value, "true" | "1")
}

fn is_builtin(network: &Network) -> bool {
    network.is_ingress() || network.scope() == "local"
}

fn matches_filters(network: &Network, filters: &FilterSet) -> bool {
    let driver = network.spec.as_ref().map_or("", |s| &s.driver);
    filters.matches_pattern("id", &network.id)
        && filters.matches_pattern("name", network.name())
        && filters.allows("driver", |d| d == driver)
        && filters.allows("scope", |scope| scope == network.scope())
        && filters.allows("type", |t| (t == "builtin") == is_builtin(network))
        && filters.labels_match("label", network.labels())
}

fn row(network: &Network, no_trunc: bool) -> Value {
    let spec = network.spec.clone().unwrap_or_default();
    let id = network.id.as_str();
    json!({
        "ID": if no_trunc { id } else { swarm_api::id::short(id) },
        "Name": network.name(),
        "Driver": spec.driver,
        "Scope": network.scope(),
        "IPv4": true,
        "IPv6": spec.ipv6,
        "Internal": spec.internal,
        "Labels": labels::join(network.labels()),
        "_Labels": network.labels(),
        "CreatedAt": rfc3339(network.meta.as_ref().and_then(|m| m.created_at.as_ref())),
    })
}
