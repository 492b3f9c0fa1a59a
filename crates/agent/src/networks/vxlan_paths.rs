//! Finds the dead paths of unencrypted networks, which have no tunnel process to do that.
//!
//! While a network forwards packets, this node pings the peers that have tasks in it. Their kernels
//! answer, so a peer whose daemon is down or busy stays reachable. An idle network sends nothing,
//! unless a peer is silent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::future::join_all;
use swarm_api::Network;
use swarm_api::id::{Id, IdBuf};
use swarm_overlay_net::{NetworkTable, find_unreachable_from, forwarded_packets};
use tokio::time::sleep;

use super::Networks;
use crate::assignment::Assignments;

/// Pause between rounds. A silent peer is given up after another second, so traffic avoids it
/// within two.
const INTERVAL: Duration = Duration::from_millis(500);

/// The nodes to ping in one network.
#[derive(Clone)]
pub(super) struct Peers {
    /// This node's address. The kernel would select the gateway's, which every node has, so the
    /// peers would drop the requests.
    source: Ipv4Addr,
    /// Node IDs by address.
    ids: BTreeMap<Ipv4Addr, String>,
}

/// The peers to check in each network.
pub(super) type Targets = BTreeMap<IdBuf<Network>, Peers>;
/// The IDs of the peers that do not answer, for each network that has some.
pub(super) type SilentPeers = BTreeMap<IdBuf<Network>, BTreeSet<String>>;

/// The result of a round in one network.
#[derive(Clone, Default)]
struct Round {
    /// Number of packets that the network had forwarded when the round began.
    forwarded: u64,
    silent: BTreeSet<String>,
}

/// Returns the peers that have tasks in the unencrypted networks among `tables`.
pub(super) fn targets<'a>(
    assignments: &Assignments,
    tables: impl Iterator<Item = &'a NetworkTable>,
) -> Targets {
    let mut targets = Targets::new();
    for table in tables.filter(|table| !table.encrypted) {
        // The table has no routes to a silent node that is down, but they must return with it.
        let services = assignments.endpoints_on(Id::new(&table.id));
        let tasks = services.flat_map(|service| &service.backends);
        let used: BTreeSet<&String> = tasks.map(|task| &task.node_id).collect();

        let mut ids = BTreeMap::new();
        for peer in table.peers.iter().filter(|peer| used.contains(&peer.id)) {
            ids.insert(peer.node_address, peer.id.clone());
        }
        if !ids.is_empty() {
            targets.insert(IdBuf::new(&table.id), Peers { source: table.node_address, ids });
        }
    }
    targets
}

impl Networks {
    /// Applies the assignments again whenever a peer stops or resumes answering.
    pub(super) async fn watch_vxlan_paths(&self) {
        let mut latest_targets = self.shared.vxlan_targets.subscribe();
        let mut rounds: BTreeMap<IdBuf<Network>, Round> = BTreeMap::new();

        loop {
            let targets = latest_targets.borrow_and_update().clone();
            let mut checks = Vec::new();
            for (id, peers) in &targets {
                checks.push(self.run_round(id, peers, rounds.remove(id).unwrap_or_default()));
            }
            rounds = targets.keys().cloned().zip(join_all(checks).await).collect();
            self.publish_silent_peers(&rounds);

            if targets.is_empty() {
                // The sender is a field of `self`, so the wait cannot fail.
                let _ = latest_targets.changed().await;
            } else {
                sleep(INTERVAL).await;
            }
        }
    }

    /// Pings `peers` if there was traffic or a silent peer in the `previous` round. A failure on
    /// this node is no evidence against a peer.
    async fn run_round(&self, id: &Id<Network>, peers: &Peers, previous: Round) -> Round {
        let Some(namespace) = self.shared.net.network_namespace(id) else {
            return Round::default();
        };

        let Peers { source, ids } = peers.clone();
        let check = move || -> std::io::Result<Round> {
            let forwarded = forwarded_packets()?;
            if forwarded == previous.forwarded && previous.silent.is_empty() {
                return Ok(previous);
            }

            let addresses: Vec<Ipv4Addr> = ids.keys().copied().collect();
            let silent = find_unreachable_from(source, &addresses)?;
            let silent = silent.iter().filter_map(|address| ids.get(address).cloned()).collect();
            Ok(Round { forwarded, silent })
        };

        let outcome = namespace.run(check).await.unwrap_or_else(|e| Err(std::io::Error::other(e)));
        outcome.unwrap_or_else(|error| {
            tracing::debug!(network = %id, %error, "failed to check the paths of network");
            Round::default()
        })
    }

    fn publish_silent_peers(&self, rounds: &BTreeMap<IdBuf<Network>, Round>) {
        let mut silent = SilentPeers::new();
        for (id, round) in rounds.iter().filter(|(_, round)| !round.silent.is_empty()) {
            silent.insert(id.clone(), round.silent.clone());
        }

        let mut published = self.shared.silent_peers.lock();
        if *published != silent {
            tracing::info!(?silent, "the unreachable nodes of unencrypted networks have changed");
            *published = silent;
            self.shared.reapply.notify_one();
        }
    }
}
