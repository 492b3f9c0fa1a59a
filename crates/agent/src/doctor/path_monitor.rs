//! Probes the other nodes through each overlay network, periodically and on request, and caches the
//! latest result of each network.
//!
//! A peer is *unreachable* if the managers consider it ready but it does not reply. A periodic
//! round logs such a peer only after it has missed several probes, and does not log it again while
//! it stays unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::{timestamp, to_proto};
use swarm_api::{
    FastPathState, Network, NetworkProbeResult, NetworkSpec, Node, PeerPath, TunnelState,
};
use swarm_overlay_net::{FastPathStatus, NetError, NodeNet, PathReport, ProbeReport, TunnelStatus};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::summary::abbreviate;
use crate::assignment::Assignments;

/// Bounds of the interval between probes of all networks.
const MIN_INTERVAL: Duration = Duration::from_secs(300);
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
/// Interval per peer, which keeps the packet rate of a node constant as the cluster grows.
const INTERVAL_PER_PEER: Duration = Duration::from_secs(10);
/// Number of consecutive probes that a peer must miss before it is logged as unreachable.
const FAILURE_THRESHOLD: usize = 3;
/// Delay before a peer that missed a probe is probed again. Longer than the retransmission interval
/// of the WireGuard handshake.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Delay before the first probe, so that nodes started together have time to connect.
const INITIAL_DELAY: Duration = Duration::from_secs(20);

type NodesByNetwork = BTreeMap<IdBuf<Network>, BTreeSet<IdBuf<Node>>>;

/// Monitors the data paths of this node's networks. Clones share the results.
#[derive(Clone)]
pub struct PathMonitor {
    net: NodeNet,
    assignments: watch::Receiver<Option<Arc<Assignments>>>,
    /// Latest probe result by network ID.
    results: Arc<Mutex<BTreeMap<IdBuf<Network>, NetworkProbeResult>>>,
}

impl PathMonitor {
    /// Creates a monitor without results. Call [`Self::run`] to probe periodically.
    pub fn new(net: NodeNet, assignments: watch::Receiver<Option<Arc<Assignments>>>) -> Self {
        Self { net, assignments, results: Arc::default() }
    }

    /// Probes all networks periodically until canceled.
    pub async fn run(self, cancel: CancellationToken) {
        cancel.run_until_cancelled(self.monitor()).await;
    }

    async fn monitor(&self) {
        let mut delay = INITIAL_DELAY;
        let mut known_failures = NodesByNetwork::new();
        loop {
            sleep(with_jitter(delay)).await;
            known_failures = self.run_round(&known_failures).await;

            let peers = u32::try_from(self.current_assignments().peers.len()).unwrap_or(u32::MAX);
            delay = (INTERVAL_PER_PEER * peers).clamp(MIN_INTERVAL, MAX_INTERVAL);
        }
    }

    /// Probes all networks, and logs the unreachable peers that are not among the `known_failures`
    /// of the previous round. Returns all unreachable peers.
    async fn run_round(&self, known_failures: &NodesByNetwork) -> NodesByNetwork {
        // Only overlay networks have a VXLAN network identifier.
        let assignments = self.current_assignments();
        let overlays = assignments.networks.values().filter(|network| network.vni != 0);
        let overlay_ids: BTreeSet<_> = overlays.map(|network| network.id().to_owned()).collect();
        self.results.lock().retain(|id, _| overlay_ids.contains(id));

        let mut failures = NodesByNetwork::new();
        for id in overlay_ids {
            let nodes = self.probe_for_failures(&id).await;
            failures.insert(id, nodes);
        }
        self.confirm_new_failures(known_failures, &mut failures).await;

        for (id, nodes) in new_failures(known_failures, &failures) {
            self.log_unreachable(&id, &nodes);
        }
        failures
    }

    /// Probes the networks that have new failures again, and removes the peers that reply from
    /// `failures`. A single probe can fail because of a lost packet or handshake.
    async fn confirm_new_failures(
        &self,
        known_failures: &NodesByNetwork,
        failures: &mut NodesByNetwork,
    ) {
        let retries = FAILURE_THRESHOLD - 1;
        for _ in 0..retries {
            let suspects = new_failures(known_failures, failures);
            if suspects.is_empty() {
                return;
            }

            sleep(with_jitter(RETRY_DELAY)).await;
            for id in suspects.into_keys() {
                let still_failing = self.probe_for_failures(&id).await;
                failures.entry(id).or_default().retain(|node| still_failing.contains(node));
            }
        }
    }

    /// Probes a network and returns its unreachable peers, or none if it cannot be probed.
    async fn probe_for_failures(&self, network_id: &Id<Network>) -> BTreeSet<IdBuf<Node>> {
        match self.probe(network_id).await {
            Ok(result) => unreachable_peers(&result, &self.current_assignments()),
            Err(error) => {
                tracing::debug!(network = %network_id, %error, "failed to probe network paths");
                BTreeSet::new()
            }
        }
    }

    fn log_unreachable(&self, network_id: &Id<Network>, node_ids: &BTreeSet<IdBuf<Node>>) {
        let assignments = self.current_assignments();
        let Some(network) = assignments.networks.get(network_id) else { return };
        let peers = node_ids.iter().filter_map(|id| assignments.peers.get(id));
        let nodes = abbreviate(peers.map(|peer| peer.hostname.as_str()).collect());
        let port = self.data_path_port(is_encrypted(&assignments, network_id));

        tracing::warn!(
            network = %network.name,
            "no reply from UDP port {port} of {nodes}; run 'swarmctl doctor' for details"
        );
    }

    /// Returns the cached result of a network, or probes the network if there is none.
    pub async fn cached_or_probe(
        &self,
        network_id: &Id<Network>,
    ) -> Result<NetworkProbeResult, NetError> {
        let cached = self.results.lock().get(network_id).cloned();
        match cached {
            Some(cached) => Ok(cached),
            None => self.probe(network_id).await,
        }
    }

    /// Returns the IDs of the ready peers that did not reply to the latest probe of a network.
    pub(super) fn last_unreachable_peers(&self, network_id: &Id<Network>) -> BTreeSet<IdBuf<Node>> {
        let assignments = self.current_assignments();
        match self.results.lock().get(network_id) {
            Some(result) => unreachable_peers(result, &assignments),
            None => BTreeSet::new(),
        }
    }

    /// Returns the UDP port on which this node receives container traffic from other nodes.
    pub fn data_path_port(&self, encrypted: bool) -> u16 {
        self.net.data_path_port(encrypted)
    }

    /// Probes a network and caches the result.
    pub async fn probe(&self, network_id: &Id<Network>) -> Result<NetworkProbeResult, NetError> {
        let report = self.net.probe(network_id).await?;
        let tunnel_status = self.net.tunnel_status().await?;
        let assignments = self.current_assignments();
        let network = assignments.networks.get(network_id);
        let encrypted = is_encrypted(&assignments, network_id);

        let has_plaintext = encrypted && report.plaintext_packets > 0;
        if has_plaintext || report.paths.iter().any(|path| path.accepts_spoofed) {
            let name = network.map_or(network_id.as_str(), |network| &network.name);
            tracing::error!(
                network = name,
                ?report,
                "network accepts packets from outside the cluster"
            );
        }

        let tunnels = if encrypted { tunnel_status } else { None };
        let result = to_probe_result(report, tunnels.as_ref(), SystemTime::now());
        self.results.lock().insert(network_id.to_owned(), result.clone());
        Ok(result)
    }

    /// Returns the IDs of the peers that have not authenticated at their local address. This node
    /// exchanges no unencrypted frames with them.
    pub(super) async fn unconfirmed_peers(&self) -> BTreeSet<String> {
        let claims = self.net.unconfirmed_peer_claims().await;
        claims.into_iter().map(|claim| claim.node_id).collect()
    }

    fn current_assignments(&self) -> Arc<Assignments> {
        self.assignments.borrow().clone().unwrap_or_default()
    }
}

/// Extends `delay` by up to half, so that nodes that started together do not probe together.
fn with_jitter(delay: Duration) -> Duration {
    delay + (delay / 2).mul_f64(rand::random())
}

/// Returns whether the network is encrypted, which is assumed if it is unknown.
fn is_encrypted(assignments: &Assignments, network_id: &Id<Network>) -> bool {
    let network = assignments.networks.get(network_id);
    network.and_then(|network| network.spec.as_ref()).is_none_or(NetworkSpec::is_encrypted)
}

/// Returns the IDs of the ready peers that did not reply.
fn unreachable_peers(
    result: &NetworkProbeResult,
    assignments: &Assignments,
) -> BTreeSet<IdBuf<Node>> {
    let mut nodes = BTreeSet::new();
    for path in &result.paths {
        let is_ready = assignments.peers.get(path.node_id()).is_some_and(|peer| peer.ready);
        if is_ready && path.rtt.is_none() {
            nodes.insert(path.node_id().to_owned());
        }
    }
    nodes
}

/// Returns the entries of `current` that are not in `known`.
fn new_failures(known: &NodesByNetwork, current: &NodesByNetwork) -> NodesByNetwork {
    let mut failures = NodesByNetwork::new();
    for (network_id, nodes) in current {
        let new_nodes = match known.get(network_id) {
            Some(known_nodes) => nodes - known_nodes,
            None => nodes.clone(),
        };
        if !new_nodes.is_empty() {
            failures.insert(network_id.clone(), new_nodes);
        }
    }
    failures
}

/// Converts a probe report to its protobuf representation.
fn to_probe_result(
    report: ProbeReport,
    tunnels: Option<&TunnelStatus>,
    now: SystemTime,
) -> NetworkProbeResult {
    NetworkProbeResult {
        probed_at: Some(timestamp(now)),
        mtu: report.mtu,
        plaintext_packets: report.plaintext_packets,
        paths: report.paths.into_iter().map(|path| to_peer_path(path, tunnels)).collect(),
    }
}

fn to_peer_path(path: PathReport, tunnels: Option<&TunnelStatus>) -> PeerPath {
    let peer = tunnels.and_then(|tunnels| tunnels.peers.get(&path.node_id));
    let relay = tunnels.and_then(|tunnels| tunnels.paths.relayed.get(&path.node_id));
    let tunnel = peer.map(|peer| TunnelState {
        endpoint: peer.endpoint.clone(),
        since_handshake: peer.handshake_age.map(|age| to_proto(Duration::from_secs(age))),
        sent_bytes: peer.sent.bytes,
        received_bytes: peer.received.bytes,
        relay_id: relay.cloned().unwrap_or_default(),
    });

    PeerPath {
        node_id: path.node_id,
        rtt: path.round_trip.map(to_proto),
        path_mtu: path.mtu,
        accepts_spoofed: path.accepts_spoofed,
        tunnel,
        fast_path: Some(to_fast_path_state(path.fast_path)),
    }
}

fn to_fast_path_state(status: FastPathStatus) -> FastPathState {
    match status {
        Ok(counters) => FastPathState {
            fallback_reason: String::new(),
            sent_packets: counters.sent,
            received_packets: counters.received,
        },
        Err(reason) => FastPathState { fallback_reason: reason.to_string(), ..Default::default() },
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::PeerAssignment;

    use super::*;

    #[test]
    fn reports_unreachable_peer_once_and_skips_down_nodes() {
        let mut assignments = Assignments::default();
        for (id, ready) in [("n1", true), ("n2", false), ("n3", true)] {
            let peer = PeerAssignment { id: id.into(), ready, ..PeerAssignment::default() };
            assignments.peers.insert(IdBuf::new(id), peer.into());
        }
        let probe_result = |unreachable: &[&str]| {
            let path = |id: &&str| PeerPath { node_id: (*id).into(), ..PeerPath::default() };
            NetworkProbeResult {
                paths: unreachable.iter().map(path).collect(),
                ..NetworkProbeResult::default()
            }
        };
        let failures = |ids: &[&str]| {
            let nodes = unreachable_peers(&probe_result(ids), &assignments);
            NodesByNetwork::from([(IdBuf::new("net"), nodes)])
        };
        let new = |logged: &[&str], current: &[&str]| -> Vec<String> {
            new_failures(&failures(logged), &failures(current))
                .into_values()
                .flatten()
                .map(String::from)
                .collect()
        };
        assert_eq!(new(&[], &["n1", "n2"]), ["n1"]);
        assert_eq!(new(&["n1"], &["n1", "n3"]), ["n3"]);
        assert!(new(&["n1"], &["n1"]).is_empty());
    }
}
