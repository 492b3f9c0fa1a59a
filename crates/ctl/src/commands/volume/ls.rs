//! `swarmctl volume ls`.

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use swarm_client::engine::api_path;

use super::NodeFlag;
use crate::client::Client;
use crate::filter::{BOOL_VALUES, Filter, FilterKeys, FilterSet};
use crate::labels;
use crate::listing::{Column, ListFlags, Listing};
use crate::natural_sort::natural_cmp;

const COLUMNS: &[Column] = &[("DRIVER", "Driver"), ("VOLUME NAME", "Name")];
const FILTERS: FilterKeys =
    FilterKeys(&[("dangling", BOOL_VALUES), ("driver", &[]), ("label", &[]), ("name", &[])]);

/// Options for `volume ls`.
#[derive(Args, Debug)]
pub struct LsFlags {
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    #[command(flatten)]
    node: NodeFlag,
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the node's volumes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let filters = FilterSet::from(self.filter.as_slice()).to_json().to_string();
        let path = api_path(&["volumes"], &[("filters", &filters)]);
        let response: Value = self.node.engine(client).get(path).await?;
        let mut volumes: Vec<&Value> =
            response["Volumes"].as_array().into_iter().flatten().collect();
        let name = |volume: &Value| volume["Name"].as_str().unwrap_or_default().to_owned();
        volumes.sort_by(|a, b| natural_cmp(&name(a), &name(b)));
        let rows = volumes.into_iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)
    }
}

fn row(volume: &Value) -> Value {
    json!({
        "Driver": volume["Driver"],
        "Name": volume["Name"],
        "Labels": labels::join_json(&volume["Labels"]),
        "_Labels": volume["Labels"],
        "Mountpoint": volume["Mountpoint"],
        "Scope": volume["Scope"],
    })
}
