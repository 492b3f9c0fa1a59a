//! `swarmctl network verify`: probes the paths between all nodes and fails if a network guarantee
//! is violated.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Error, Result, anyhow};
use clap::Args;
use swarm_api::network::nat::UNENCRYPTED_ACROSS_NAT;
use swarm_api::object::Stored;
use swarm_api::time::to_std;
use swarm_api::{Network, NetworkDiagnosis, NetworkProbeResult, Node, PeerPath};
use swarm_rpc::{
    DiagnoseNetworksRequest, DiagnoseNetworksResponse, ListNetworksRequest, ListNodesRequest,
};

use crate::client::{Client, call, into_local_response};
use crate::error::join_errors;
use crate::output::diagnostic;
use crate::output::listing::{Column, Listing, TableFlags};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("NETWORK", "Network"),
    ("FROM", "From"),
    ("TO", "To"),
    ("TEST PACKET", "Probe"),
    ("PAYLOAD", "Payload"),
    ("SPOOFING", "SpoofedFrame"),
    ("LARGEST PACKET", "PathMTU"),
    ("PATH", "Path"),
    ("FAST PATH", "FastPath"),
];

#[derive(Args, Debug)]
pub struct VerifyFlags {
    #[command(flatten)]
    table: TableFlags,
    /// Networks to verify (default: all)
    #[arg(value_name = "NETWORK")]
    networks: Vec<String>,
}

impl VerifyFlags {
    /// Prints the probe results and returns all violations as an error.
    pub async fn run(self, client: &Client) -> Result<()> {
        let response = diagnose_networks(client, self.networks).await?;
        let names = NameLookup::fetch(client).await?;

        let mut rows = Vec::new();
        let mut errors = Vec::new();
        for diagnosis in &response.diagnoses {
            evaluate_diagnosis(diagnosis, &names, &mut rows, &mut errors);
        }

        if rows.is_empty() && errors.is_empty() {
            diagnostic(
                "no networks to verify: none of the selected networks has tasks on two or more \
                 nodes",
            );
        }

        // Results are ordered by node ID; sort by name for readability.
        rows.sort_by_cached_key(|row| ["Network", "From", "To"].map(|key| row[key].to_string()));
        Listing { columns: COLUMNS, rows, quiet_field: "Network" }.print(&self.table.into())?;
        join_errors(errors)
    }
}

/// Probes the networks and returns each node's results.
async fn diagnose_networks(
    client: &Client,
    networks: Vec<String>,
) -> Result<DiagnoseNetworksResponse> {
    let request = DiagnoseNetworksRequest { networks, refresh: true };
    match client.diagnostics().diagnose_networks(request).await {
        Err(status) => Err(client.status_to_error(status).await),
        response => into_local_response(response),
    }
}

/// Lookup tables for networks and nodes by ID.
struct NameLookup {
    networks: BTreeMap<String, Network>,
    nodes: BTreeMap<String, Node>,
}

impl NameLookup {
    async fn fetch(client: &Client) -> Result<Self> {
        let networks = call!(client, list_networks, ListNetworksRequest::default())?.networks;
        let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;

        Ok(Self {
            networks: networks.into_iter().map(|network| (network.id.clone(), network)).collect(),
            nodes: nodes.into_iter().map(|node| (node.id.clone(), node)).collect(),
        })
    }

    fn hostname<'n>(&'n self, id: &'n str) -> &'n str {
        self.nodes.get(id).map_or(id, Node::hostname)
    }

    fn is_translated(&self, id: &str) -> bool {
        self.nodes.get(id).is_some_and(Node::is_translated)
    }

    /// Describes the way that packets take to the peer.
    fn describe(&self, path: &PeerPath) -> String {
        match &path.tunnel {
            _ if path.rtt.is_none() => "-".to_owned(),
            None => "direct".to_owned(),
            Some(tunnel) if tunnel.relay_id.is_empty() => format!("direct {}", tunnel.endpoint),
            Some(tunnel) => format!("relay {}", self.hostname(&tunnel.relay_id)),
        }
    }
}

/// Appends the rows and errors for one node's probe results.
fn evaluate_diagnosis(
    diagnosis: &NetworkDiagnosis,
    names: &NameLookup,
    rows: &mut Vec<Record>,
    errors: &mut Vec<Error>,
) {
    let network = names.networks.get(&diagnosis.network_id);
    let name = network.map_or(diagnosis.network_id.as_str(), Network::name);
    let encrypted = network.is_none_or(Network::is_encrypted);
    let from = names.hostname(&diagnosis.node_id);

    let Some(probe) = &diagnosis.probe_result else {
        errors.push(anyhow!("network {name}: {from} ran no probes: {}", diagnosis.error));
        return;
    };

    for path in &probe.paths {
        let to = names.hostname(&path.node_id);
        rows.push(row(name, from, to, probe, path).set("Path", names.describe(path)));

        let crosses_nat =
            names.is_translated(&diagnosis.node_id) || names.is_translated(&path.node_id);
        let violations = if path.rtt.is_none() && !encrypted && crosses_nat {
            let (cause, remedy) = UNENCRYPTED_ACROSS_NAT;
            vec![format!("{cause}: {remedy}")]
        } else {
            find_violations(encrypted, probe, path)
        };
        for violation in violations {
            errors.push(anyhow!("network {name}: from {from} to {to}: {violation}"));
        }
    }
}

fn row(name: &str, from: &str, to: &str, probe: &NetworkProbeResult, path: &PeerPath) -> Record {
    let probe_status = match path.rtt.as_ref().map(to_std) {
        Some(time) => format!("arrived in {}", format_millis(time)),
        None => "lost".to_owned(),
    };
    let payload = match probe.plaintext_packets {
        _ if path.rtt.is_none() => "-",
        0 => "unreadable",
        _ => "readable",
    };
    let path_mtu = if path.path_mtu == probe.mtu {
        path.path_mtu.to_string()
    } else {
        format!("{} of {}", path.path_mtu, probe.mtu)
    };

    Record::new()
        .set("Network", name)
        .set("From", from)
        .set("To", to)
        .set("Probe", probe_status)
        .set("Payload", payload)
        .set("SpoofedFrame", if path.accepts_spoofed { "accepted" } else { "rejected" })
        .set("PathMTU", path_mtu)
        .set("FastPath", describe_fast_path(path))
}

fn describe_fast_path(path: &PeerPath) -> String {
    match &path.fast_path {
        None => "-".to_owned(),
        Some(state) if state.fallback_reason.is_empty() => {
            let unit = if state.sent_packets == 1 { "packet" } else { "packets" };
            format!("yes, {} {unit} sent", state.sent_packets)
        }
        Some(state) => format!("no, {}", state.fallback_reason),
    }
}

fn format_millis(time: Duration) -> String {
    format!("{:.1} ms", time.as_secs_f64() * 1000.0)
}

/// Returns the network guarantees that this path violates.
fn find_violations(encrypted: bool, probe: &NetworkProbeResult, path: &PeerPath) -> Vec<String> {
    let mut violations = Vec::new();
    if path.rtt.is_none() {
        violations.push("no packets are delivered: run 'swarmctl doctor' for the cause".to_owned());
    } else if path.path_mtu < probe.mtu {
        violations.push(format!(
            "packets larger than {} bytes are dropped, but the network MTU is {}: recreate the \
             network with --opt mtu={0}",
            path.path_mtu, probe.mtu
        ));
    }
    if encrypted && probe.plaintext_packets > 0 {
        violations.push("traffic is not encrypted on the wire".to_owned());
    }
    if path.accepts_spoofed {
        violations.push("frames from outside the network are accepted".to_owned());
    }
    violations
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn probe_result(path: PeerPath, plaintext_packets: u64) -> (NetworkProbeResult, PeerPath) {
        (NetworkProbeResult { mtu: 1390, plaintext_packets, ..NetworkProbeResult::default() }, path)
    }

    #[test]
    fn reports_plaintext_and_forged_frames() {
        let rtt = Some(swarm_api::time::to_proto(Duration::from_micros(400)));
        let path = PeerPath { rtt, path_mtu: 1390, accepts_spoofed: true, ..PeerPath::default() };
        let (probe, path) = probe_result(path, 2);
        assert_eq!(
            find_violations(false, &probe, &path),
            ["frames from outside the network are accepted"]
        );
        assert_eq!(find_violations(true, &probe, &path).len(), 2);
        let actual = row("app", "a", "b", &probe, &path);
        assert_eq!(actual["Probe"], "arrived in 0.4 ms");
        assert_eq!(
            (&actual["Payload"], &actual["SpoofedFrame"]),
            (&json!("readable"), &json!("accepted"))
        );
    }

    #[test]
    fn reports_mtu_problem_with_hint() {
        let rtt = Some(swarm_api::time::to_proto(Duration::ZERO));
        let (probe, path) =
            probe_result(PeerPath { rtt, path_mtu: 1280, ..PeerPath::default() }, 0);
        let message = find_violations(true, &probe, &path).join("");
        assert!(
            message.contains("larger than 1280 bytes") && message.ends_with("--opt mtu=1280"),
            "{message}"
        );
        assert_eq!(row("app", "a", "b", &probe, &path)["PathMTU"], "1280 of 1390");
        let (probe, path) = probe_result(PeerPath::default(), 0);
        assert_eq!(
            find_violations(true, &probe, &path),
            ["no packets are delivered: run 'swarmctl doctor' for the cause"]
        );
    }
}
