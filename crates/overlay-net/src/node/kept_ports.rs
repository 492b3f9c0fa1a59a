//! The published ports that the host's input rules do not apply to, because they were already open:
//! under a release that ignored those rules, or under Docker before a migration.
//!
//! A port is kept for its publisher, so that it survives restarts of a task, and so that another
//! service does not inherit it.

use std::collections::BTreeSet;

use super::{NodeNet, State};
use crate::error::Result;
use crate::port_owner::PortClaim;
use crate::record::PublishedPort;

/// A port that is published on this node.
struct Publication {
    port: PublishedPort,
    is_served: bool,
    has_handover: bool,
}

impl NodeNet {
    /// Loads the kept ports. If no daemon has recorded them yet, they are the restored ports.
    /// `has_firewall` is false if nothing would close them, and a later firewall then applies.
    pub(super) async fn restore_kept_ports(
        &self,
        state: &mut State,
        has_firewall: bool,
    ) -> Result<()> {
        if let Some(kept) = self.inner.records.load_kept_ports().await {
            state.kept_ports = kept;
            return Ok(());
        }

        if has_firewall {
            state.kept_ports = state.publications().map(|published| published.port).collect();
        }
        self.inner.records.update_kept_ports(&state.kept_ports).await
    }

    /// Keeps the ports that are taken over from Docker.
    pub(super) async fn keep_handover_ports(&self, state: &mut State) -> Result<()> {
        if state.input_rules.is_empty() {
            return Ok(());
        }

        let taken_over = state.publications().filter(|published| published.has_handover);
        let ports: BTreeSet<PublishedPort> = taken_over.map(|published| published.port).collect();
        if ports.is_subset(&state.kept_ports) {
            return Ok(());
        }
        state.kept_ports.extend(ports);
        self.inner.records.update_kept_ports(&state.kept_ports).await
    }
}

impl State {
    /// Returns the ports that the host's input rules apply to. An IPv6 port is a socket, which the
    /// firewall protects itself.
    pub(super) fn firewalled_ports(&self) -> Vec<PortClaim> {
        if self.input_rules.is_empty() {
            return Vec::new();
        }

        let served = self.publications().filter(|published| published.is_served);
        let new =
            served.map(|published| published.port).filter(|port| !self.kept_ports.contains(port));
        new.map(|port| port.claim).filter(|claim| !claim.is_ipv6()).collect()
    }

    fn publications(&self) -> impl Iterator<Item = Publication> {
        let mesh = self.ingress_ports.iter().map(|port| Publication {
            port: PublishedPort { publisher: port.service.clone(), claim: port.claim() },
            is_served: self.is_served(port),
            has_handover: port.handover.is_some(),
        });

        let host = self.sandboxes.values().map(|sandbox| &sandbox.record).flat_map(|record| {
            let publisher = record.member.as_ref().map_or(&record.id, |member| &member.service_id);
            record.ports.iter().map(move |bound| Publication {
                port: PublishedPort { publisher: publisher.clone(), claim: bound.port.claim() },
                is_served: true,
                has_handover: record.handover.is_some(),
            })
        });
        mesh.chain(host)
    }
}
