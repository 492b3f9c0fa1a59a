//! Probes the other nodes through each network, periodically and on request. Caches the latest results and logs problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use swarm_api::time::{timestamp, to_proto};
use swarm_api::{NetworkProbeResult, NetworkSpec, PeerAssignment, PeerPath, TunnelState};
use swarm_overlay_net::{NetError, NodeNet, PathReport, ProbeReport, TunnelStatus};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::assignment::Assignments;

/// Interval between probes of all networks.
const INTERVAL: Duration = Duration::from_secs(300);
/// Delay before the first probe, so that nodes started together have time to connect.
const INITIAL_DELAY: Duration = Duration::from_secs(20);

/// Monitors the data paths of this node's networks. Clones share the results.
#[derive(Clone)]
pub struct PathMonitor {
    net: NodeNet,
    assignments: watch::Receiver<Option<Arc<Assignments>>>,
    /// Latest probe result by network ID.
    results: Arc<Mutex<BTreeMap<String, NetworkProbeResult>>>,
}

impl PathMonitor {
    pub fn new(net: NodeNet, assignments: watch::Receiver<Option<Arc<Assignments>>>) -> Self {
        Self { net, assignments, results: Arc::default() }
    }

    /// Probes all networks periodically until canceled.
    pub async fn run(self, cancel: CancellationToken) {
        let mut delay = INITIAL_DELAY;
        while cancel.run_until_cancelled(sleep(delay)).await.is_some() {
            delay = INTERVAL;
            let assignments = self.current_assignments();
            let overlays = assignments.networks.values().filter(|network| network.vni != 0);
            let ids: BTreeSet<&String> = overlays.map(|network| &network.id).collect();
            self.results.lock().retain(|id, _| ids.contains(id));
            for id in ids {
                if let Err(error) = self.probe(id).await {
                    tracing::debug!(network = %id, %error, "failed to probe network paths");
                }
            }
        }
    }

    /// Returns the cached probe result. Probes the network first if `refresh` is set or no result is cached.
    pub async fn get_or_probe(
        &self,
        network_id: &str,
        refresh: bool,
    ) -> Result<NetworkProbeResult, NetError> {
        let cached = self.results.lock().get(network_id).cloned();
        match cached {
            Some(cached) if !refresh => Ok(cached),
            _ => self.probe(network_id).await,
        }
    }

    /// Returns the UDP port on which this node receives container traffic from other nodes.
    pub fn data_path_port(&self, encrypted: bool) -> u16 {
        self.net.data_path_port(encrypted)
    }

    async fn probe(&self, network_id: &str) -> Result<NetworkProbeResult, NetError> {
        let report = self.net.probe(network_id).await?;
        let status = self.net.tunnel_status().await?;
        let assignments = self.current_assignments();
        let network = assignments.networks.get(network_id);
        let encrypted = network.and_then(|n| n.spec.as_ref()).is_none_or(NetworkSpec::is_encrypted);
        let has_plaintext = encrypted && report.plaintext_packets > 0;
        if has_plaintext || report.paths.iter().any(|path| path.accepts_spoofed) {
            let name = network.map_or(network_id, |n| &n.name);
            tracing::error!(
                network = name,
                ?report,
                "network accepts packets from outside the cluster"
            );
        }
        let tunnels = status.filter(|_| encrypted);
        let result = to_probe_result(report, tunnels.as_ref(), SystemTime::now());
        let previous = self.results.lock().insert(network_id.to_owned(), result.clone());
        for peer in newly_unreachable(previous.as_ref(), &result, &assignments) {
            let (node, address, port) =
                (&peer.hostname, &peer.data_path_addr, self.data_path_port(encrypted));
            let name = network.map_or(network_id, |n| &n.name);
            tracing::warn!(
                network = name,
                %node,
                "no reply from UDP port {port} of {address}; run 'swarmctl doctor' for details"
            );
        }
        Ok(result)
    }

    fn current_assignments(&self) -> Arc<Assignments> {
        self.assignments.borrow().clone().unwrap_or_default()
    }
}

/// Returns the ready peers that are unreachable now and were not already unreachable in the previous probe.
fn newly_unreachable<'a>(
    previous: Option<&NetworkProbeResult>,
    current: &NetworkProbeResult,
    assignments: &'a Assignments,
) -> Vec<&'a PeerAssignment> {
    let unreachable = |result: &NetworkProbeResult| -> BTreeSet<String> {
        let paths = result.paths.iter().filter(|path| path.rtt.is_none());
        paths.map(|path| path.node_id.clone()).collect()
    };
    let previous = previous.map(unreachable).unwrap_or_default();
    let peers = unreachable(current).into_iter().filter(|id| !previous.contains(id));
    peers.filter_map(|id| Some(&**assignments.peers.get(&id)?)).filter(|peer| peer.ready).collect()
}

/// Converts a probe report to its protobuf representation.
fn to_probe_result(
    report: ProbeReport,
    tunnels: Option<&TunnelStatus>,
    now: SystemTime,
) -> NetworkProbeResult {
    let to_path = |path: PathReport| {
        let node_id = path.node_id;
        let tunnel = tunnels.and_then(|t| t.peers.get(&node_id)).map(|peer| TunnelState {
            endpoint: peer.endpoint.clone(),
            since_handshake: peer.handshake_age.map(|age| to_proto(Duration::from_secs(age))),
            sent_bytes: peer.sent.bytes,
            received_bytes: peer.received.bytes,
        });
        PeerPath {
            node_id,
            rtt: path.round_trip.map(to_proto),
            path_mtu: path.mtu,
            accepts_spoofed: path.accepts_spoofed,
            tunnel,
        }
    };
    NetworkProbeResult {
        probed_at: Some(timestamp(now)),
        mtu: report.mtu,
        plaintext_packets: report.plaintext_packets,
        paths: report.paths.into_iter().map(to_path).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_unreachable_peer_once_and_skips_down_nodes() {
        let mut assignments = Assignments::default();
        for (id, ready) in [("n1", true), ("n2", false), ("n3", true)] {
            let peer = PeerAssignment { id: id.into(), ready, ..PeerAssignment::default() };
            assignments.peers.insert(id.into(), peer.into());
        }
        let probe_result = |unreachable: &[&str]| {
            let path = |id: &&str| PeerPath { node_id: (*id).into(), ..PeerPath::default() };
            NetworkProbeResult {
                paths: unreachable.iter().map(path).collect(),
                ..NetworkProbeResult::default()
            }
        };
        let reported = |previous: Option<&NetworkProbeResult>, current: &[&str]| -> Vec<String> {
            newly_unreachable(previous, &probe_result(current), &assignments)
                .iter()
                .map(|peer| peer.id.clone())
                .collect()
        };
        assert_eq!(reported(None, &["n1", "n2"]), ["n1"]);
        assert_eq!(reported(Some(&probe_result(&["n1"])), &["n1", "n3"]), ["n3"]);
    }
}
