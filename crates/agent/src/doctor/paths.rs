//! Tests the paths from this node to the others with packets that these send back: small ones, and the largest that a container
//! may send. If nothing comes back, the state of the tunnel and the host's firewall tell more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use swarm_api::time::to_std;
use swarm_api::{NetworkAssignment, NetworkProbeResult, NetworkSpec, PeerAssignment, PeerPath};
use swarm_overlay_net::NetError;

use super::Findings;
use crate::assignment::Assignments;
use crate::doctor::path_monitor::PathMonitor;
use crate::networks::host_network::firewall;
use crate::networks::host_network::firewall::Traffic;

/// Networks that are tested at the same time. Each takes about a second.
const MAX_CONCURRENCY: usize = 16;
/// A tunnel whose last handshake is older is closed: one that is in use changes its keys more often.
const MAX_HANDSHAKE_AGE: Duration = Duration::from_secs(180);

/// A problem with the path to a node, and what to do.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Problem {
    path: String,
    problem: String,
    remedy: String,
}

/// Names of the networks that have each problem.
type Problems = BTreeMap<Problem, Vec<String>>;

pub(super) async fn check(monitor: &PathMonitor, set: &Assignments) -> Findings {
    let mut findings = Findings::default();
    let overlays: Vec<Arc<NetworkAssignment>> =
        set.networks.values().filter(|network| network.vni != 0).cloned().collect();
    let probes = overlays.into_iter().map(|network| {
        let monitor = monitor.clone();
        async move {
            let outcome = monitor.get_or_probe(&network.id, true).await;
            (network, outcome)
        }
    });
    let mut probes = futures::stream::iter(probes).buffer_unordered(MAX_CONCURRENCY);
    let (mut problems, mut unreachable) = (Problems::new(), BTreeSet::new());
    while let Some((network, outcome)) = probes.next().await {
        match outcome {
            Ok(probe) => {
                probe.paths.iter().for_each(|_| findings.count("ways between nodes"));
                add_problems(set, &network, &probe, monitor, &mut problems);
                let is_ready = |id: &str| set.peers.get(id).is_some_and(|peer| peer.ready);
                let mut paths = probe.paths.iter();
                if paths.any(|path| path.rtt.is_none() && is_ready(&path.node_id)) {
                    unreachable.insert(network.spec.as_ref().is_none_or(NetworkSpec::is_encrypted));
                }
            }
            // The network has not come up, which is a finding of its own.
            Err(NetError::UnknownNetwork(_)) => {}
            Err(error) => {
                let subject = format!("network {}", network.name);
                findings.add(subject, error.to_string(), "see the log of swarmd on this node");
            }
        }
    }
    for (Problem { path, problem, remedy }, mut networks) in problems {
        networks.sort_unstable();
        findings.add(format!("{path} (network {})", networks.join(", ")), problem, remedy);
    }
    for encrypted in unreachable {
        check_firewall(monitor, encrypted, &mut findings).await;
    }
    findings
}

/// If nothing comes back, this host's own firewall may drop the packets.
async fn check_firewall(monitor: &PathMonitor, encrypted: bool, findings: &mut Findings) {
    let (port, subject) = (monitor.port(encrypted), "firewall of this host");
    match monitor.blocking_chains(encrypted).await {
        Ok(chains) => chains.iter().for_each(|chain| {
            let problem = format!(
                "chain {chain} lets nothing in that it does not know, and no rule there names UDP \
                 port {port}, by which other nodes' containers are heard"
            );
            let command = firewall::allow_command(chain, Traffic::Nodes(port));
            findings.add(subject, problem, format!("let them in: {command}"));
        }),
        Err(error) => tracing::debug!(%error, "could not read the host's firewall"),
    }
}

fn add_problems(
    set: &Assignments,
    network: &NetworkAssignment,
    probe: &NetworkProbeResult,
    monitor: &PathMonitor,
    problems: &mut Problems,
) {
    let encrypted = network.spec.as_ref().is_none_or(NetworkSpec::is_encrypted);
    let port = monitor.port(encrypted);
    for path in &probe.paths {
        // A node that the managers do not hear is a finding of its own.
        let Some(peer) = set.peers.get(&path.node_id).filter(|peer| peer.ready) else { continue };
        let link = Link { peer, port, mtu: probe.mtu, encrypted };
        if let Some(problem) = diagnose_path(path, &link) {
            problems.entry(problem).or_default().push(network.name.clone());
        }
    }
}

/// What a network needs of the path to a peer.
struct Link<'a> {
    peer: &'a PeerAssignment,
    /// UDP port on which nodes receive packets of the network.
    port: u16,
    mtu: u32,
    encrypted: bool,
}

fn diagnose_path(path: &PeerPath, link: &Link<'_>) -> Option<Problem> {
    let Link { peer, port, mtu, encrypted } = *link;
    let (address, path_mtu) = (&peer.data_path_addr, path.path_mtu);
    let problem = |problem: String, remedy: String| {
        Some(Problem { path: format!("way to {}", peer.hostname), problem, remedy })
    };
    if path.accepts_spoofed && encrypted {
        return problem(
            "it takes packets that nobody has encrypted".to_owned(),
            "end swarmd-wireguard there: it is started again".to_owned(),
        );
    }
    if path.accepts_spoofed {
        return problem(
            "it takes packets from others than nodes".to_owned(),
            "see that no program changes the nftables table 'ip swarmd' there".to_owned(),
        );
    }
    if path.rtt.is_none() {
        let handshake = path.tunnel.as_ref().and_then(|tunnel| tunnel.since_handshake.as_ref());
        let tunnel = match handshake.map(to_std) {
            _ if !encrypted => "",
            Some(age) if age < MAX_HANDSHAKE_AGE => ", though its tunnel is open",
            _ => ", and its tunnel does not open",
        };
        let mut remedy = format!("see that UDP {port} of {address} can be reached from this node");
        if !encrypted {
            remedy += ", by the link that the answers come in by";
        }
        return problem(format!("no packet comes back{tunnel}"), remedy);
    }
    if path_mtu >= mtu {
        return None;
    }
    problem(
        format!("packets of more than {path_mtu} bytes are lost, and {mtu} are sent"),
        format!(
            "set the MTU of the nodes' links to what is between them, or make the network with \
             --opt mtu={path_mtu}"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_api::TunnelState;
    use swarm_api::time::to_proto;

    fn diagnose(path: PeerPath, encrypted: bool) -> Option<(String, String)> {
        let peer = PeerAssignment { data_path_addr: "192.0.2.2".into(), ..Default::default() };
        let link = Link { peer: &peer, port: 4790, mtu: 1390, encrypted };
        diagnose_path(&path, &link).map(|problem| (problem.problem, problem.remedy))
    }

    #[test]
    fn detects_unreachable_path_and_low_mtu() {
        let rtt = Some(to_proto(Duration::from_millis(1)));
        let healthy = PeerPath { rtt, path_mtu: 1390, ..PeerPath::default() };
        assert_eq!(diagnose(healthy.clone(), true), None);
        let (problem, remedy) = diagnose(PeerPath { path_mtu: 1300, ..healthy }, true).unwrap();
        assert_eq!(problem, "packets of more than 1300 bytes are lost, and 1390 are sent");
        assert!(remedy.ends_with("--opt mtu=1300"), "{remedy}");
        let (problem, remedy) = diagnose(PeerPath::default(), false).unwrap();
        assert_eq!(problem, "no packet comes back");
        let prefix = "see that UDP 4790 of 192.0.2.2 can be reached from this node";
        assert_eq!(remedy, format!("{prefix}, by the link that the answers come in by"));
    }

    #[test]
    fn unreachable_path_reports_tunnel_state() {
        let tunnel = |age| TunnelState {
            since_handshake: Some(to_proto(Duration::from_secs(age))),
            ..TunnelState::default()
        };
        let path = |tunnel| PeerPath { tunnel, ..PeerPath::default() };
        assert!(
            diagnose(path(Some(tunnel(5))), true).unwrap().0.ends_with("though its tunnel is open")
        );
        for down in [None, Some(tunnel(500))] {
            assert!(diagnose(path(down), true).unwrap().0.ends_with("its tunnel does not open"));
        }
    }
}
