//! `swarmctl plugin ls`.

use anyhow::Result;
use clap::Args;
use swarm_docker_types::plugin::Plugin;
use swarm_spec::filter::{BOOL_VALUES, Filter, FilterSet};

use super::NodeSelection;
use crate::client::Client;
use crate::client::fan_out::query_all_nodes;
use crate::input::filter::FilterKeys;
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

/// The first column is displayed only for all nodes.
const COLUMNS: &[Column] = &[
    ("NODE", "Node"),
    ("ID", "ID"),
    ("NAME", "Name"),
    ("DESCRIPTION", "Description"),
    ("ENABLED", "Enabled"),
];
const FILTERS: FilterKeys = FilterKeys(&[("capability", &[]), ("enabled", BOOL_VALUES)]);
/// Number of characters of a truncated ID and description.
const SHORT_ID_LEN: usize = 12;
const SHORT_DESCRIPTION_LEN: usize = 45;

#[derive(Args, Debug)]
pub struct LsFlags {
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    nodes: NodeSelection,
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the plugins of the selected nodes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let filters = FilterSet::from(self.filter.as_slice()).to_json().to_string();
        if !self.nodes.all_nodes {
            let plugins = self.nodes.node.engine(client).list_plugins(&filters).await?;
            let rows = plugins.iter().map(|plugin| self.row(plugin)).collect();
            return Listing { columns: &COLUMNS[1..], rows, quiet_field: "ID" }.print(&self.list);
        }

        let mut nodes =
            query_all_nodes(client, async |engine| engine.list_plugins(&filters).await).await?;
        nodes.sort_by(|(a, _), (b, _)| natural_cmp(a, b));

        let mut rows = Vec::new();
        for (host, plugins) in &nodes {
            rows.extend(plugins.iter().map(|plugin| self.row(plugin).set("Node", host)));
        }
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }

    fn truncate(&self, text: &str, length: usize) -> String {
        if self.no_trunc { text.to_owned() } else { text.chars().take(length).collect() }
    }

    fn row(&self, plugin: &Plugin) -> Record {
        Record::new()
            .set("ID", self.truncate(&plugin.id, SHORT_ID_LEN))
            .set("Name", &plugin.name)
            .set("Description", self.truncate(&plugin.config.description, SHORT_DESCRIPTION_LEN))
            .set("Enabled", plugin.enabled)
            .set("PluginReference", &plugin.plugin_reference)
    }
}
