//! The local addresses of peers that may be in another site.
//!
//! Unencrypted networks identify a node by its local address, and a private address of another site
//! can belong to any machine in this one. No frames are exchanged with such an address until its
//! peer has been confirmed there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::{NodeNet, State};
use crate::change::Changes;
use crate::error::Result;

/// A peer's statement that it has an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PeerClaim {
    pub node_id: String,
    pub address: Ipv4Addr,
}

/// The claims that need a confirmation, and whether each has one.
pub(super) type PeerClaims = BTreeMap<PeerClaim, bool>;

impl NodeNet {
    /// Replaces the claims that need a confirmation. Those that have one keep it.
    pub async fn set_peer_claims(&self, claims: Vec<PeerClaim>) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        let mut updated = PeerClaims::new();
        for claim in claims {
            let is_confirmed = state.peer_claims.get(&claim) == Some(&true);
            updated.insert(claim, is_confirmed);
        }
        self.replace_peer_claims(&mut state, updated).await
    }

    /// Returns the claims that have no confirmation.
    pub async fn unconfirmed_peer_claims(&self) -> Vec<PeerClaim> {
        let state = self.inner.state.lock().await;
        let unconfirmed = state.peer_claims.iter().filter(|(_, is_confirmed)| !**is_confirmed);
        unconfirmed.map(|(claim, _)| claim.clone()).collect()
    }

    /// Records that the peer has authenticated at its address.
    pub async fn confirm_peer_claim(&self, claim: &PeerClaim) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        let mut updated = state.peer_claims.clone();
        if let Some(is_confirmed) = updated.get_mut(claim) {
            *is_confirmed = true;
        }
        self.replace_peer_claims(&mut state, updated).await
    }

    pub(super) async fn replace_peer_claims(
        &self,
        state: &mut State,
        claims: PeerClaims,
    ) -> Result<()> {
        if state.peer_claims == claims {
            return Ok(());
        }

        state.peer_claims = claims;
        let entries: Vec<(PeerClaim, bool)> = state.peer_claims.clone().into_iter().collect();
        self.inner.records.update_peer_claims(&entries).await?;
        self.set_host_rules(state, &mut Changes::default()).await
    }
}

impl State {
    /// Returns the claimed addresses at which no peer has been confirmed.
    pub(super) fn unconfirmed_addresses(&self) -> BTreeSet<Ipv4Addr> {
        let mut addresses: BTreeSet<Ipv4Addr> =
            self.peer_claims.keys().map(|claim| claim.address).collect();
        for (claim, _) in self.peer_claims.iter().filter(|(_, is_confirmed)| **is_confirmed) {
            addresses.remove(&claim.address);
        }
        addresses
    }
}
