//! Keeps the fast path in step with the node's networks and peers.

use std::collections::BTreeMap;

use super::{NodeNet, State};
use crate::fast_path::NodeView;

impl NodeNet {
    /// Sets whether encrypted networks may use the fast path. Initially, they may not.
    pub async fn set_inline_encryption(&self, is_enabled: bool) {
        let mut state = self.inner.state.lock().await;
        if std::mem::replace(&mut state.fast_path.inline_encryption, is_enabled) != is_enabled {
            self.update_fast_path(&mut state).await;
        }
    }

    /// Returns the number of packets that inline encryption has dropped, by reason.
    pub async fn inline_drops(&self) -> BTreeMap<String, u64> {
        self.inner.state.lock().await.fast_path.drops()
    }

    /// Must follow every change of a network, of the peers or of the data-path address.
    pub(super) async fn update_fast_path(&self, state: &mut State) {
        let peers = state.peer_addresses.clone().unwrap_or_default();
        let node = NodeView {
            host: &self.inner.host,
            underlay: &self.inner.underlay,
            tunnel: &self.inner.tunnel,
            networks: &state.networks,
            trusted: &peers - &state.unconfirmed_addresses(),
        };
        state.fast_path.reconcile(&node).await;
    }
}
