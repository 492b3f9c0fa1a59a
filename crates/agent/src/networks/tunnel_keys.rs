//! Applies the WireGuard keys received from the managers and publishes this node's public keys.

use swarm_api::TunnelKey;

use super::Networks;
use crate::assignment::Assignments;
use crate::networks::plan;

impl Networks {
    pub(super) async fn apply_tunnel_keys(&self, assignments: &Assignments) {
        let mesh = plan::wireguard_mesh(assignments, &self.shared.join_addresses);
        let keys = match self.shared.net.set_mesh(&mesh).await {
            Ok(keys) => keys,
            Err(error) => {
                tracing::warn!(%error, "failed to apply keys of encrypted networks");
                return;
            }
        };

        let keys: Vec<TunnelKey> = keys
            .iter()
            .map(|key| TunnelKey { public_key: key.public.bytes().to_vec(), epoch: key.epoch })
            .collect();
        self.shared.tunnel_keys.send_if_modified(|current| {
            let differs = *current != keys;
            *current = keys;
            differs
        });
    }
}
