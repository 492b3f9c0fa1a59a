//! `swarmctl ps`, also available as `container ls`.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use clap::Args;
use prost_types::Timestamp;
use serde_json::Value;
use swarm_api::text::size::format_decimal;
use swarm_docker_types::container::{ContainerSummary, MountPoint};
use swarm_docker_types::display::container_ports;
use swarm_docker_types::time::{human_duration, rfc3339};
use swarm_spec::filter::{BOOL_VALUES, Filter, FilterSet};

use super::bool_param;
use super::resolve::NodeFlag;
use crate::client::Client;
use crate::client::fan_out::query_all_nodes;
use crate::input::filter::FilterKeys;
use crate::input::labels;
use crate::output::ellipsize;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const ID_COLUMN: Column = ("CONTAINER ID", "ID");
const IMAGE_COLUMN: Column = ("IMAGE", "Image");
const COMMAND_COLUMN: Column = ("COMMAND", "Command");
const CREATED_COLUMN: Column = ("CREATED", "RunningFor");
const STATUS_COLUMN: Column = ("STATUS", "Status");
const PORTS_COLUMN: Column = ("PORTS", "Ports");
const NODE_COLUMN: Column = ("NODE", "Node");
const NAMES_COLUMN: Column = ("NAMES", "Names");
const SIZE_COLUMN: Column = ("SIZE", "Size");

const COLUMNS: &[Column] = &[
    ID_COLUMN,
    IMAGE_COLUMN,
    COMMAND_COLUMN,
    CREATED_COLUMN,
    STATUS_COLUMN,
    PORTS_COLUMN,
    NAMES_COLUMN,
];
const COLUMNS_WITH_SIZE: &[Column] = &[
    ID_COLUMN,
    IMAGE_COLUMN,
    COMMAND_COLUMN,
    CREATED_COLUMN,
    STATUS_COLUMN,
    PORTS_COLUMN,
    NAMES_COLUMN,
    SIZE_COLUMN,
];
const CLUSTER_COLUMNS: &[Column] = &[
    ID_COLUMN,
    IMAGE_COLUMN,
    COMMAND_COLUMN,
    CREATED_COLUMN,
    STATUS_COLUMN,
    PORTS_COLUMN,
    NODE_COLUMN,
    NAMES_COLUMN,
];
const CLUSTER_COLUMNS_WITH_SIZE: &[Column] = &[
    ID_COLUMN,
    IMAGE_COLUMN,
    COMMAND_COLUMN,
    CREATED_COLUMN,
    STATUS_COLUMN,
    PORTS_COLUMN,
    NODE_COLUMN,
    NAMES_COLUMN,
    SIZE_COLUMN,
];
/// Maximum length of a displayed command in characters.
const MAX_COMMAND_LEN: usize = 20;

const FILTERS: FilterKeys = FilterKeys(&[
    ("ancestor", &[]),
    ("before", &[]),
    ("exited", &[]),
    ("expose", &[]),
    ("health", &["none", "starting", "healthy", "unhealthy"]),
    ("id", &[]),
    ("is-task", BOOL_VALUES),
    ("isolation", &[]),
    ("label", &[]),
    ("name", &[]),
    ("network", &[]),
    ("publish", &[]),
    ("since", &[]),
    ("status", &["created", "running", "paused", "restarting", "removing", "exited", "dead"]),
    ("volume", &[]),
]);

#[derive(Args, Debug)]
pub struct LsFlags {
    /// Include containers that are not running
    #[arg(short, long)]
    all: bool,
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    /// Only show the N newest containers, in any state
    #[arg(
        short = 'n',
        long,
        value_name = "N",
        default_value = "-1",
        allow_negative_numbers = true
    )]
    last: i64,
    /// Only show the newest container, in any state
    #[arg(short, long)]
    latest: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Display total file sizes
    #[arg(short, long)]
    size: bool,
    /// List containers on all nodes
    #[arg(long, conflicts_with = "node")]
    nodes: bool,
    #[command(flatten)]
    node: NodeFlag,
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the containers on one node or on all nodes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let filters = self.resolve_filters(client).await?.to_string();
        let limit = self.limit().map(|max| max.to_string()).unwrap_or_default();
        let query = [
            ("all", bool_param(self.all)),
            ("size", bool_param(self.size)),
            ("limit", &limit),
            ("filters", &filters),
        ];

        let responses = if self.nodes {
            query_all_nodes(client, async |engine| engine.list_containers(&query).await).await?
        } else {
            let name = self.node.node.clone().unwrap_or_default();
            vec![(name, self.node.engine(client).list_containers(&query).await?)]
        };

        let mut entries: Vec<(&ContainerSummary, &String)> = responses
            .iter()
            .flat_map(|(host, containers)| containers.iter().map(move |entry| (entry, host)))
            .collect();
        if self.nodes
            && let Some(max) = self.limit()
        {
            // Each node applied the limit separately, so apply it again to the merged list.
            entries.sort_by_key(|(container, _)| Reverse(container.created));
            entries.truncate(max);
        }

        let rows = entries
            .into_iter()
            .map(|(container, host)| container_row(container, host, self.no_trunc))
            .collect();
        let columns = match (self.nodes, self.size) {
            (false, false) => COLUMNS,
            (false, true) => COLUMNS_WITH_SIZE,
            (true, false) => CLUSTER_COLUMNS,
            (true, true) => CLUSTER_COLUMNS_WITH_SIZE,
        };
        Listing { columns, rows, quiet_field: "ID" }.print(&self.list)
    }

    /// Returns the maximum number of containers to list, if limited.
    fn limit(&self) -> Option<usize> {
        let last = if self.latest { 1 } else { self.last };
        usize::try_from(last).ok().filter(|max| *max > 0)
    }

    /// Returns the filters in Docker API format. `before` and `since` may refer to tasks (`web.3`)
    /// or containers on other nodes, so they are replaced by creation times.
    async fn resolve_filters(&self, client: &Client) -> Result<Value> {
        let mut filters = FilterSet::from(self.filter.as_slice()).to_json();
        for key in ["before", "since"] {
            let Some(references) = filters.get_mut(key).and_then(Value::as_array_mut) else {
                continue;
            };
            for reference in references {
                let name = reference.as_str().unwrap_or_default();
                let container = self.node.find_container(client, name).await?;
                *reference = container.inspect.created.as_str().into();
            }
        }
        Ok(filters)
    }
}

/// Converts an entry of the API's container list to a table row. `no_trunc` disables truncation of
/// IDs and commands.
pub fn container_row(container: &ContainerSummary, host: &str, no_trunc: bool) -> Record {
    let ContainerSummary { id, image, command, created, .. } = container;
    let command = if no_trunc { command.clone() } else { ellipsize(command, MAX_COMMAND_LEN) };
    let networks: Vec<&str> =
        container.network_settings.networks.keys().map(String::as_str).collect();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let age = now.saturating_sub(Duration::from_secs(*created));
    let size = format_decimal(container.size_rw);
    let total_size = format_decimal(container.size_root_fs);

    Record::new()
        .set("ID", if no_trunc { id.as_str() } else { swarm_api::id::short(id) })
        .set("Image", if no_trunc { image.as_str() } else { without_digest(image) })
        .set("Command", format!("\"{command}\""))
        .set("CreatedAt", rfc3339(Some(&Timestamp { seconds: created.cast_signed(), nanos: 0 })))
        .set("RunningFor", format!("{} ago", human_duration(age)))
        .set("Status", &container.status)
        .set("State", &container.state)
        .set("Ports", container_ports(&container.ports))
        .set("Names", container.name())
        .set("Labels", labels::join(Some(&container.labels)))
        .set("_Labels", &container.labels)
        .set("Node", host)
        .set("Networks", networks.join(","))
        .set("Mounts", format_mounts(&container.mounts))
        .set("Size", format!("{size} (virtual {total_size})"))
}

/// Strips the digest that services add to image references.
fn without_digest(image: &str) -> &str {
    image.split_once('@').map_or(image, |(name, _)| name)
}

/// Formats mounts as a list of volume names and bind source paths.
fn format_mounts(mounts: &[MountPoint]) -> String {
    let names = mounts
        .iter()
        .map(|mount| if mount.name.is_empty() { &*mount.source } else { &*mount.name });
    names.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_docker_types::container::Port;

    use super::*;

    #[test]
    fn formats_ports_like_docker() {
        let input = json!([
            {"PrivatePort": 80, "Type": "tcp", "PublicPort": 8080, "IP": "0.0.0.0"},
            {"PrivatePort": 80, "Type": "tcp", "PublicPort": 8080, "IP": "::"},
            {"PrivatePort": 53, "Type": "udp"},
        ]);
        let input: Vec<Port> = serde_json::from_value(input).unwrap();
        assert_eq!(container_ports(&input), "0.0.0.0:8080->80/tcp, [::]:8080->80/tcp, 53/udp");
    }
}
