//! `swarmctl ps`, also available as `container ls`.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use clap::Args;
use prost_types::Timestamp;
use serde_json::{Value, json};
use swarm_docker_types::time::{human_duration, rfc3339};

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::engine::{api_path, get_from_all_nodes};
use crate::filter::{BOOL_VALUES, Filter, FilterKeys, FilterSet};
use crate::labels;
use crate::listing::{Column, ListFlags, Listing};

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
/// Length of truncated IDs in characters.
const SHORT_ID_LEN: usize = 12;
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

/// Options for `ps`.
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
        let path = self.request_path(&self.resolve_filters(client).await?);
        let responses = if self.nodes {
            get_from_all_nodes(client, &path).await?
        } else {
            let name = self.node.node.clone().unwrap_or_default();
            vec![(name, self.node.engine(client).get(path).await?)]
        };
        let mut entries: Vec<(&Value, &str)> = responses
            .iter()
            .flat_map(|(host, containers)| {
                containers
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(move |container| (container, host.as_str()))
            })
            .collect();
        if let Some(max) = self.limit().filter(|_| self.nodes) {
            // Each node applied the limit separately, so apply it again to the merged list.
            entries.sort_by_key(|(container, _)| Reverse(container["Created"].as_u64()));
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

    /// Returns the filters in Docker API format. `before` and `since` may refer to tasks (`web.3`) or containers on
    /// other nodes, so they are replaced by creation times.
    async fn resolve_filters(&self, client: &Client) -> Result<Value> {
        let mut filters = FilterSet::from(self.filter.as_slice()).to_json();
        for key in ["before", "since"] {
            let references = filters.get_mut(key).and_then(Value::as_array_mut);
            for reference in references.into_iter().flatten() {
                let name = reference.as_str().unwrap_or_default();
                let container = self.node.find_container(client, name).await?;
                *reference = container.inspect["Created"].clone();
            }
        }
        Ok(filters)
    }

    fn request_path(&self, filters: &Value) -> String {
        let filters = filters.to_string();
        let limit = self.limit().map(|max| max.to_string());
        let bool_param = |flag| if flag { "1" } else { "0" };
        let mut query = vec![("all", bool_param(self.all)), ("size", bool_param(self.size))];
        if let Some(limit) = &limit {
            query.push(("limit", limit));
        }
        if filters != "{}" {
            query.push(("filters", &filters));
        }
        api_path(&["containers", "json"], &query)
    }
}

/// Converts an entry of the API's container list to a table row. `no_trunc` disables truncation of IDs and commands.
pub fn container_row(container: &Value, host: &str, no_trunc: bool) -> Value {
    let text = |key: &str| container[key].as_str().unwrap_or_default();
    let truncate = |text: &str, max: usize| -> String {
        match text.char_indices().nth(max - 1) {
            Some((end, _)) if text.chars().count() > max => format!("{}…", &text[..end]),
            _ => text.to_owned(),
        }
    };
    let command =
        if no_trunc { text("Command").into() } else { truncate(text("Command"), MAX_COMMAND_LEN) };
    let names = container["Names"].as_array().into_iter().flatten();
    let names: Vec<&str> =
        names.filter_map(Value::as_str).map(|name| name.trim_start_matches('/')).collect();
    let created = container["Created"].as_u64().unwrap_or(0);
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let age = now.saturating_sub(Duration::from_secs(created));
    let id = text("Id");
    let size = |key: &str| swarm_api::size::format_decimal(container[key].as_u64().unwrap_or(0));
    json!({
        "ID": if no_trunc { id } else { &id[..id.len().min(SHORT_ID_LEN)] },
        "Image": if no_trunc { text("Image") } else { without_digest(text("Image")) },
        "Command": format!("\"{command}\""),
        "CreatedAt": rfc3339(Some(&Timestamp { seconds: created.cast_signed(), nanos: 0 })),
        "RunningFor": format!("{} ago", human_duration(age)),
        "Status": text("Status"),
        "State": text("State"),
        "Ports": format_ports(&container["Ports"]),
        "Names": names.join(","),
        "Labels": labels::join_json(&container["Labels"]),
        "_Labels": container["Labels"],
        "Node": host,
        "Networks": join_keys(&container["NetworkSettings"]["Networks"]),
        "Mounts": format_mounts(&container["Mounts"]),
        "Size": format!("{} (virtual {})", size("SizeRw"), size("SizeRootFs")),
    })
}

/// Strips the digest that services add to image references.
fn without_digest(image: &str) -> &str {
    image.split_once('@').map_or(image, |(name, _)| name)
}

fn join_keys(object: &Value) -> String {
    let keys = object.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
    keys.collect::<Vec<_>>().join(",")
}

/// Formats mounts as a list of volume names and bind source paths.
fn format_mounts(format_mounts: &Value) -> String {
    let name =
        |mount: &Value| mount["Name"].as_str().or(mount["Source"].as_str()).map(str::to_owned);
    let names: Vec<String> =
        format_mounts.as_array().into_iter().flatten().filter_map(name).collect();
    names.join(",")
}

/// Formats ports as `0.0.0.0:8080->80/tcp, 443/tcp`.
fn format_ports(format_ports: &Value) -> String {
    let format_port = |port: &Value| {
        let (target, kind) = (&port["PrivatePort"], port["Type"].as_str().unwrap_or("tcp"));
        match (port["PublicPort"].as_u64(), port["IP"].as_str().unwrap_or("0.0.0.0")) {
            (None, _) => format!("{target}/{kind}"),
            (Some(published), ip) if ip.contains(':') => {
                format!("[{ip}]:{published}->{target}/{kind}")
            }
            (Some(published), ip) => format!("{ip}:{published}->{target}/{kind}"),
        }
    };
    format_ports.as_array().into_iter().flatten().map(format_port).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_ports_like_docker() {
        let input = json!([
            {"PrivatePort": 80, "Type": "tcp", "PublicPort": 8080, "IP": "0.0.0.0"},
            {"PrivatePort": 80, "Type": "tcp", "PublicPort": 8080, "IP": "::"},
            {"PrivatePort": 53, "Type": "udp"},
        ]);
        assert_eq!(format_ports(&input), "0.0.0.0:8080->80/tcp, [::]:8080->80/tcp, 53/udp");
    }
}
