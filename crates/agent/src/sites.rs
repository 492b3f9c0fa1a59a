//! Finds out which peers are in this node's site, because only those can share an unencrypted
//! network with it.
//!
//! Without NAT, a local address means the same machine to all nodes. If either node is behind NAT,
//! the data plane uses the peer's local address only after a TLS handshake with the peer there.
//! Comparing public addresses would not do: the hosts of one cloud network each have their own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use swarm_ca::Credentials;
use swarm_overlay_net::{NodeNet, PeerClaim};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::assignment::Assignments;
use crate::session_state::SessionState;

/// Interval between attempts to reach the peers that are not confirmed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_PROBES: usize = 32;

/// Claims, each with the cluster port of its peer.
type Targets = BTreeMap<PeerClaim, u16>;

/// Keeps the data plane's peer claims up to date, and confirms them.
pub(crate) struct Sites {
    pub net: NodeNet,
    pub credentials: Credentials,
    pub assignments: watch::Receiver<Option<Arc<Assignments>>>,
    pub session: watch::Receiver<SessionState>,
}

impl Sites {
    pub async fn run(self, cancel: CancellationToken) {
        // A probe takes seconds, and must not delay the blocking of a new peer's address.
        let (sender, receiver) = watch::channel(Targets::new());
        tokio::select! {
            () = cancel.cancelled() => {}
            () = self.track_claims(sender) => {}
            () = self.confirm_claims(receiver) => {}
        }
    }

    async fn track_claims(&self, targets: watch::Sender<Targets>) {
        let mut assignments = self.assignments.clone();
        let mut session = self.session.clone();
        loop {
            let latest = assignments.borrow_and_update().clone();
            let is_translated = is_translated(&session.borrow_and_update());
            if let (Some(latest), Some(is_translated)) = (latest, is_translated) {
                let mut claims = doubtful_claims(&latest, is_translated);
                let keys: Vec<PeerClaim> = claims.keys().cloned().collect();
                if let Err(error) = self.net.set_peer_claims(keys).await {
                    tracing::warn!(%error, "failed to apply the addresses of peers behind NAT");
                }

                if !has_unencrypted_network(&latest) {
                    claims.clear();
                }
                if *targets.borrow() != claims {
                    targets.send_replace(claims);
                }
            }

            tokio::select! {
                Ok(()) = assignments.changed() => {}
                Ok(()) = session.changed() => {}
                else => return,
            }
        }
    }

    async fn confirm_claims(&self, mut targets: watch::Receiver<Targets>) {
        loop {
            let ports = targets.borrow_and_update().clone();
            let mut probes = Vec::new();
            for claim in self.net.unconfirmed_peer_claims().await {
                if let Some(&port) = ports.get(&claim) {
                    probes.push(self.confirm(claim, port));
                }
            }

            let has_probes = !probes.is_empty();
            stream::iter(probes).buffer_unordered(MAX_CONCURRENT_PROBES).count().await;

            tokio::select! {
                Ok(()) = targets.changed() => {}
                () = sleep(RETRY_INTERVAL), if has_probes => {}
                else => return,
            }
        }
    }

    async fn confirm(&self, claim: PeerClaim, port: u16) {
        let addr = SocketAddr::from((claim.address, port)).to_string();
        if let Err(error) = self.credentials.probe(&addr, &claim.node_id).await {
            tracing::debug!(peer = claim.node_id, %error, "peer is not at its local address");
            return;
        }
        if let Err(error) = self.net.confirm_peer_claim(&claim).await {
            tracing::warn!(peer = claim.node_id, %error, "failed to accept the address of a peer");
        }
    }
}

/// Returns whether this node is behind NAT, or `None` before the first session.
fn is_translated(session: &SessionState) -> Option<bool> {
    Some(session.message.as_ref()?.node.as_ref()?.is_translated())
}

fn has_unencrypted_network(assignments: &Assignments) -> bool {
    let mut overlays = assignments.networks.values().filter(|network| network.vni != 0);
    overlays.any(|network| network.spec.as_ref().is_some_and(|spec| !spec.is_encrypted()))
}

/// Returns the claims that need a confirmation. `is_translated` applies to this node.
fn doubtful_claims(assignments: &Assignments, is_translated: bool) -> Targets {
    let mut claims = Targets::new();
    let mut certain = BTreeSet::new();
    for peer in assignments.peers.values() {
        let Ok(address) = peer.data_path_addr.parse::<Ipv4Addr>() else { continue };
        if is_translated || peer.translated {
            // No probe succeeds at port 0, so a peer without a valid port stays unconfirmed.
            let port = peer.listen_addr.parse::<SocketAddr>().map_or(0, |addr| addr.port());
            claims.insert(PeerClaim { node_id: peer.id.clone(), address }, port);
        } else {
            certain.insert(address);
        }
    }

    // A node in another site must not block the local one that has the same address.
    claims.retain(|claim, _| !certain.contains(&claim.address));
    claims
}

#[cfg(test)]
mod tests {
    use swarm_api::PeerAssignment;
    use swarm_api::id::IdBuf;

    use super::*;

    #[test]
    fn only_addresses_across_nat_need_a_confirmation() {
        let mut assignments = Assignments::default();
        for (id, address, translated) in
            [("near", "10.0.0.2", false), ("twin", "10.0.0.2", true), ("far", "10.0.0.3", true)]
        {
            let peer = PeerAssignment {
                id: id.into(),
                data_path_addr: address.into(),
                translated,
                ..PeerAssignment::default()
            };
            assignments.peers.insert(IdBuf::new(id), Arc::new(peer));
        }

        let ids = |is_translated| -> Vec<String> {
            let claims = doubtful_claims(&assignments, is_translated);
            claims.into_keys().map(|claim| claim.node_id).collect()
        };
        assert_eq!(ids(false), ["far"]);
        assert_eq!(ids(true), ["far", "near", "twin"]);
    }
}
