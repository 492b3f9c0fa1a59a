//! `swarmctl volume ls`.

use anyhow::Result;
use clap::Args;
use swarm_api::filter::{BOOL_VALUES, Filter, FilterSet};
use swarm_docker_types::volume::Volume;

use super::NodeFlag;
use crate::client::Client;
use crate::input::filter::FilterKeys;
use crate::input::labels;
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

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
        let mut volumes = self.node.engine(client).list_volumes(&filters).await?;
        volumes.sort_by(|a, b| natural_cmp(&a.name, &b.name));
        let rows = volumes.iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)
    }
}

fn row(volume: &Volume) -> Record {
    Record::new()
        .set("Driver", &volume.driver)
        .set("Name", &volume.name)
        .set("Labels", labels::join(volume.labels.as_ref()))
        .set("_Labels", &volume.labels)
        .set("Mountpoint", &volume.mountpoint)
        .set("Scope", &volume.scope)
}
