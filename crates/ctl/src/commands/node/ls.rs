//! `swarmctl node ls`.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use swarm_api::{FirewallBlock, Node};
use swarm_docker_types::display::{capitalize, manager_status};
use swarm_rpc::ListNodesRequest;
use swarm_spec::filter::{Filter, FilterSet};

use crate::client::{Client, call};
use crate::commands::cluster::get_cluster;
use crate::input::filter::FilterKeys;
use crate::input::labels;
use crate::natural_sort::natural_cmp;
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use swarm_docker_types::node::{availability, role, state};

const COLUMNS: &[Column] = &[
    ("ID", "_ID"),
    ("HOSTNAME", "_Hostname"),
    ("STATUS", "_Status"),
    ("AVAILABILITY", "Availability"),
    ("MANAGER STATUS", "ManagerStatus"),
    ("ENGINE VERSION", "EngineVersion"),
];

const FILTERS: FilterKeys = FilterKeys(&[
    ("id", &[]),
    ("label", &[]),
    ("membership", &["accepted", "pending"]),
    ("name", &[]),
    ("node.label", &[]),
    ("role", &["manager", "worker"]),
]);

#[derive(Args, Debug)]
pub struct LsFlags {
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the nodes that match the filters.
    pub async fn run(self, client: &Client) -> Result<()> {
        let filters = FilterSet::from(self.filter.as_slice());
        let self_id = client.info().await?.node_id;
        let mut nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
        nodes.retain(|node| matches_filters(node, &filters));
        nodes.sort_by(|a, b| natural_cmp(a.hostname(), b.hostname()));

        let root_ca = get_cluster(client).await?.root_ca.unwrap_or_default();
        let root_digest = root_ca.rotation.map_or(root_ca.digest, |rotation| rotation.digest);
        let rows = nodes.iter().map(|node| row(node, &self_id, &root_digest)).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)?;

        for node in &nodes {
            let name = node.trusted_name();
            for block in node.firewall_blocks() {
                output::warning(format_args!("node {name}: {}", block.warning()));
            }
            if let Some(error) = node.http_proxy_error() {
                output::warning(format_args!("node {name}: HTTP proxy: {error}"));
            }
        }
        Ok(())
    }
}

fn matches_filters(node: &Node, filters: &FilterSet) -> bool {
    let annotations = node.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    let node_labels = annotations.map(|annotations| &annotations.labels);
    let engine = node.description.as_ref().and_then(|description| description.engine.as_ref());
    let engine_labels = engine.map(|engine| &engine.labels);

    filters.match_any("id", |id| node.id.starts_with(id))
        && filters.match_any("name", |name| node.hostname().starts_with(name))
&& filters.match_any("role", |name| name == role(node.role()))
        // Nodes are accepted automatically when they join.
        && filters.match_any("membership", |membership| membership == "accepted")
        && filters.match_labels("label", engine_labels)
        && filters.match_labels("node.label", node_labels)
}

/// Formats a clock skew, e.g. `+3m2s` if the node is ahead of the leader. Returns an empty string
/// for less than one second.
fn format_skew(milliseconds: i64) -> String {
    let seconds = Duration::from_millis(milliseconds.unsigned_abs()).as_secs();
    if seconds == 0 {
        return String::new();
    }

    let sign = if milliseconds > 0 { '+' } else { '-' };
    format!("{sign}{}", swarm_api::text::duration::format(Duration::from_secs(seconds)))
}

/// Returns the TLS status of the node: `Ready` if its certificate was issued by the root CA with
/// digest `root_digest`.
fn tls_status(node: &Node, root_digest: &str) -> &'static str {
    match node.description.as_ref().and_then(|description| description.tls.as_ref()) {
        None => "Unknown",
        Some(tls) if tls.issuer == root_digest => "Ready",
        Some(_) => "Needs Rotation",
    }
}

fn row(node: &Node, self_id: &str, root_digest: &str) -> Record {
    let spec = node.spec.clone().unwrap_or_default();
    let status = node.status.clone().unwrap_or_default();
    let engine = node.description.as_ref().and_then(|description| description.engine.as_ref());
    let is_self = node.id == self_id;
    let state = capitalize(state(status.state()));
    let skew = format_skew(status.clock_skew_ms);
    let disk_available = status.disk.map(|disk| disk.available).unwrap_or_default();
    let firewall: Vec<String> = node.firewall_blocks().iter().map(FirewallBlock::summary).collect();
    let firewall = firewall.join(", ");

    let mut remarks = Vec::new();
    if !skew.is_empty() {
        remarks.push(format!("clock {skew}"));
    }
    if !disk_available.is_empty() {
        remarks.push(disk_available.clone());
    }
    if !firewall.is_empty() {
        remarks.push(firewall.clone());
    }
    if node.description.as_ref().is_some_and(|description| description.isolated) {
        remarks.push("data path down".to_owned());
    }
    if node.http_proxy_error().is_some() {
        remarks.push("HTTP proxy failing".to_owned());
    }
    let annotated_state = match remarks.as_slice() {
        [] => state.clone(),
        remarks => format!("{state} ({})", remarks.join(", ")),
    };
    let conflict_suffix = if status.hostname_conflict { " (taken)" } else { "" };

    Record::new()
        .set("ID", &node.id)
        .set("_ID", format!("{} {}", node.id, if is_self { "*" } else { " " }))
        .set("Self", is_self)
        .set("Hostname", node.hostname())
        .set("_Hostname", format!("{}{conflict_suffix}", node.hostname()))
        .set("HostnameConflict", status.hostname_conflict)
        .set("Status", state)
        .set("_Status", annotated_state)
        .set("ClockSkew", skew)
        .set("DiskAvailable", disk_available)
        .set("Firewall", firewall)
        .set("Availability", capitalize(availability(spec.availability())))
        .set("ManagerStatus", manager_status(node))
        .set("TLSStatus", tls_status(node, root_digest))
        .set("EngineVersion", engine.map_or("", |engine| engine.version.as_str()))
        .set(
            "Labels",
            labels::join(spec.annotations.as_ref().map(|annotations| &annotations.labels)),
        )
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_api::disk_pressure::Level;
    use swarm_api::{
        DiskPressure, ManagerStatus, NodeDescription, NodeState, NodeStatus, NodeTlsInfo,
    };

    use super::*;

    #[test]
    fn marks_current_node_and_leader() {
        let node = Node {
            id: "abc".into(),
            status: Some(NodeStatus { state: NodeState::NodeReady.into(), ..Default::default() }),
            manager_status: Some(ManagerStatus { leader: true, ..Default::default() }),
            ..Node::default()
        };
        let row = row(&node, "abc", "");
        assert_eq!((&row["_ID"], &row["ID"]), (&json!("abc *"), &json!("abc")));
        assert_eq!((&row["Status"], &row["ManagerStatus"]), (&json!("Ready"), &json!("Leader")));
        assert_eq!(row["Availability"], "Active");
    }

    #[test]
    fn reports_tls_status_and_filters_by_membership() {
        let tls = NodeTlsInfo { issuer: "new".into(), ..NodeTlsInfo::default() };
        let description = NodeDescription { tls: Some(tls), ..NodeDescription::default() };
        let node = Node { description: Some(description), ..Node::default() };
        assert_eq!(row(&node, "", "new")["TLSStatus"], "Ready");
        assert_eq!(row(&node, "", "newer")["TLSStatus"], "Needs Rotation");
        let filter = |value| FilterSet::default().with("membership", value);
        assert!(matches_filters(&node, &filter("accepted")));
        assert!(!matches_filters(&node, &filter("pending")));
    }

    #[test]
    fn shows_clock_skew_only_in_table_status() {
        let status = |clock_skew_ms| {
            let state = NodeState::NodeReady.into();
            Some(NodeStatus { state, clock_skew_ms, ..Default::default() })
        };
        let fields = |skew| {
            let row = row(&Node { status: status(skew), ..Node::default() }, "", "");
            ["_Status", "Status", "ClockSkew"].map(|f| row[f].as_str().unwrap().to_owned())
        };
        assert_eq!(fields(0), ["Ready", "Ready", ""]);
        assert_eq!(fields(182_400), ["Ready (clock +3m2s)", "Ready", "+3m2s"]);
        assert_eq!(fields(-7_200_000), ["Ready (clock -2h0m0s)", "Ready", "-2h0m0s"]);
    }

    #[test]
    fn shows_disk_pressure_next_to_status() {
        let available = "120 MB left on /var/lib/swarmd".to_owned();
        let disk = Some(DiskPressure { level: Level::Critical.into(), available });
        let state = NodeState::NodeReady.into();
        let status = Some(NodeStatus { state, disk, ..Default::default() });
        let row = row(&Node { status, ..Node::default() }, "", "");
        assert_eq!(row["_Status"], "Ready (120 MB left on /var/lib/swarmd)");
        assert_eq!(
            (&row["Status"], &row["DiskAvailable"]),
            (&json!("Ready"), &json!("120 MB left on /var/lib/swarmd"))
        );
    }
}
