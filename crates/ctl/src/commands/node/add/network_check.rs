//! Verifies that a new node exchanges container traffic with the existing nodes, by probing the
//! ingress network.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use swarm_api::{NetworkDiagnosis, Node};
use swarm_rpc::{DiagnoseNetworksRequest, ListNetworksRequest};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::client::{Client, call};
use crate::commands::cluster::Role;

/// Time for the network state to reach all nodes and for their tunnels to connect.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Network verification for all new hosts.
pub struct NetworkCheck {
    client: Client,
    /// `None` if the cluster has no ingress network.
    network_id: Option<String>,
    /// Hostnames of the nodes that were ready before the command started, by ID.
    peers: BTreeMap<String, String>,
    /// Start time and results of the latest probe. A probe involves every node, so concurrent hosts
    /// share it.
    latest: Mutex<Option<(Instant, Vec<NetworkDiagnosis>)>>,
}

/// Connectivity of one node.
#[derive(Debug, Default, PartialEq)]
struct Connectivity {
    /// Reason that the leader cannot run a probe on the node.
    probe_error: Option<String>,
    /// Hostnames of the peers that exchange no traffic with the node.
    unreachable: Vec<String>,
    /// Whether packets of the network's MTU are dropped on a path.
    drops_large_packets: bool,
}

impl NetworkCheck {
    /// Prepares a check against `nodes`.
    pub async fn new(client: &Client, nodes: &[Node]) -> Result<Self> {
        let networks = call!(client, list_networks, ListNetworksRequest::default())?.networks;
        let network_id =
            networks.into_iter().find(|network| network.is_ingress()).map(|network| network.id);
        let ready = nodes.iter().filter(|node| node.is_ready());
        let peers = ready.map(|node| (node.id.clone(), node.hostname().to_owned())).collect();
        Ok(Self { client: client.clone(), network_id, peers, latest: Mutex::default() })
    }

    /// Fails if the node reaches no peer, or if a future manager is unreachable. Returns other
    /// problems as warnings, because they can be caused by a peer or by NAT. `port` is the node's
    /// cluster port.
    pub async fn verify(&self, node_id: &str, port: u16, role: Role) -> Result<Vec<String>> {
        let Some(network_id) = &self.network_id else {
            return Ok(vec!["the network was not verified: there is no ingress network".into()]);
        };

        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        let Connectivity { probe_error, unreachable, drops_large_packets } = loop {
            let result = evaluate(&self.probe(network_id).await?, node_id, &self.peers);
            if result == Connectivity::default() || Instant::now() >= deadline {
                break result;
            }
            sleep(RETRY_DELAY).await;
        };

        let mut warnings = Vec::new();
        if !unreachable.is_empty() {
            let problem = format!(
                "no container traffic passes between this host and {}: allow the UDP data path \
                 ports (by default 4789 and 4790) between the nodes",
                unreachable.join(", ")
            );
            if unreachable.len() == self.peers.len() {
                bail!(problem);
            }
            warnings.push(problem);
        }

        if let Some(error) = probe_error {
            let problem =
                format!("the managers cannot reach TCP port {port} of this host: {error}");
            if role == Role::Manager {
                bail!(problem);
            }
            warnings.push(problem);
        }

        if drops_large_packets {
            warnings.push("large packets are dropped: run 'swarmctl network verify'".into());
        }
        Ok(warnings)
    }

    /// Returns the results of a probe that started after this call.
    async fn probe(&self, network_id: &str) -> Result<Vec<NetworkDiagnosis>> {
        let requested_at = Instant::now();
        let mut latest = self.latest.lock().await;
        if let Some((start, results)) = &*latest
            && *start >= requested_at
        {
            return Ok(results.clone());
        }

        let start = Instant::now();
        let request = DiagnoseNetworksRequest { networks: vec![network_id.into()], refresh: true };
        let results = match self.client.diagnostics().diagnose_networks(request).await {
            Ok(response) => response.into_inner().diagnoses,
            Err(status) => return Err(self.client.status_to_error(status).await),
        };

        *latest = Some((start, results.clone()));
        Ok(results)
    }
}

/// Evaluates the round trips between the node and each peer, which either of them may have
/// measured.
fn evaluate(
    results: &[NetworkDiagnosis],
    node_id: &str,
    peers: &BTreeMap<String, String>,
) -> Connectivity {
    let probe_error = match results.iter().find(|result| result.node_id == node_id) {
        Some(result) if result.probe_result.is_some() => None,
        Some(result) => Some(result.error.clone()),
        None => Some("the node has no address in the ingress network".to_owned()),
    };

    let mut connectivity = Connectivity { probe_error, ..Connectivity::default() };
    for (peer, hostname) in peers {
        match round_trip(results, node_id, peer).max(round_trip(results, peer, node_id)) {
            RoundTrip::Lost => connectivity.unreachable.push(hostname.clone()),
            RoundTrip::SmallPacketsOnly => connectivity.drops_large_packets = true,
            RoundTrip::FullSize => {}
        }
    }
    connectivity
}

/// The traffic that a path between two nodes carries, from worst to best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RoundTrip {
    Lost,
    SmallPacketsOnly,
    FullSize,
}

/// Returns what the node `from` measured on its path to the node `to`.
fn round_trip(results: &[NetworkDiagnosis], from: &str, to: &str) -> RoundTrip {
    let result = results.iter().find(|result| result.node_id == from);
    let Some(probe) = result.and_then(|result| result.probe_result.as_ref()) else {
        return RoundTrip::Lost;
    };

    match probe.paths.iter().find(|path| path.node_id == to && path.rtt.is_some()) {
        Some(path) if path.path_mtu >= probe.mtu => RoundTrip::FullSize,
        Some(_) => RoundTrip::SmallPacketsOnly,
        None => RoundTrip::Lost,
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{NetworkProbeResult, PeerPath};

    use super::*;

    fn reaches(from: &str, to: &str, path_mtu: u32) -> NetworkDiagnosis {
        let rtt = Some(Default::default());
        let paths = vec![PeerPath { node_id: to.into(), rtt, path_mtu, ..Default::default() }];
        let probe_result = Some(NetworkProbeResult { mtu: 1400, paths, ..Default::default() });
        NetworkDiagnosis { node_id: from.into(), probe_result, ..Default::default() }
    }

    #[test]
    fn accepts_round_trip_from_either_side() {
        let peers = [("a".into(), "m1".into()), ("b".into(), "w1".into())].into();
        let results = [reaches("new", "a", 1400), reaches("b", "new", 1400)];
        assert_eq!(evaluate(&results, "new", &peers), Connectivity::default());
        assert_eq!(evaluate(&results[..1], "new", &peers).unreachable, ["w1"]);
        let partial = evaluate(&[reaches("b", "new", 1280)], "new", &peers);
        assert!(partial.probe_error.is_some() && partial.drops_large_packets);
    }
}
