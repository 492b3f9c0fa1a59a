//! Runs a relay in the DNS server process for each port that is published on IPv6. That process
//! outlives the daemon, so the ports work while the daemon restarts.

use std::collections::BTreeSet;

use swarm_dns::protocol::{Ipv6Relay, WorkerSpec};
use swarm_overlay_net::{PortClaim, Protocol, RelayedPort};

use super::Sandboxes;
use crate::error::{Result, SandboxError};

impl Sandboxes {
    /// Starts and stops relays if the published ports have changed. A failure is logged, and
    /// retried by the next repair.
    pub async fn update_relays(&self) {
        let Some(net) = self.inner.net.get() else { return };
        let mut applied = self.inner.applied_relays.lock().await;
        let desired = net.relayed_ports().borrow().clone();
        if applied.as_ref() == Some(&desired) {
            return;
        }

        *applied = None;
        match self.apply_relays(&desired).await {
            Ok(()) => *applied = Some(desired),
            Err(error) => tracing::warn!(%error, "failed to publish ports on IPv6"),
        }
    }

    async fn apply_relays(&self, ports: &BTreeSet<RelayedPort>) -> Result<()> {
        // A relay whose target has changed keeps its name, and therefore its socket.
        let relays: Vec<Ipv6Relay> = ports.iter().map(to_relay).collect();
        let names: BTreeSet<String> = relays.iter().map(worker_name).collect();
        for running in self.dns().ipv6_relays().await {
            let name = worker_name(&running);
            if !names.contains(&name) {
                self.dns().remove_task(&name).await.map_err(SandboxError::Dns)?;
            }
        }

        // One port that cannot be bound must not keep the others closed.
        let mut result = Ok(());
        for relay in relays {
            let started =
                self.start_worker(&worker_name(&relay), WorkerSpec::Ipv6Relay(relay)).await;
            result = result.and(started);
        }
        result
    }
}

fn to_relay(port: &RelayedPort) -> Ipv6Relay {
    let is_udp = port.claim.protocol == Protocol::Udp;
    Ipv6Relay { published: port.claim.socket_addr(), is_udp, target: port.target }
}

/// Returns the port that a relay listens on.
pub(super) fn claim(relay: &Ipv6Relay) -> PortClaim {
    let protocol = if relay.is_udp { Protocol::Udp } else { Protocol::Tcp };
    PortClaim::of_socket(protocol, relay.published)
}

fn worker_name(relay: &Ipv6Relay) -> String {
    format!("{}:{}", claim(relay).protocol, relay.published)
}
