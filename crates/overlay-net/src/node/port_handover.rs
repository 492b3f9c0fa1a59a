//! Hands published ports over from or to another program that publishes them too.
//!
//! A port of the routing mesh has its handover in [`crate::IngressPort`], and a sandbox has that of
//! its host ports in its record, so a new daemon restores both before it writes any rule. When a
//! handover ends, a port stays as it is until the other program has released its socket.

use std::collections::BTreeMap;

use super::port_reservation::{Reservation, reserve_bound};
use super::{NodeNet, State};
use crate::change::Changes;
use crate::error::Result;
use crate::port_owner::PortHandover;
use crate::record::SandboxRecord;

impl NodeNet {
    /// Replaces the handovers of the host ports of current and future tasks, by service name.
    pub async fn set_host_port_handovers(
        &self,
        handovers: BTreeMap<String, PortHandover>,
    ) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        state.host_port_handovers = Some(handovers);
        if self.review_host_ports(&mut state).await? {
            self.set_host_rules(&mut state, &mut Changes::default()).await?;
        }
        Ok(())
    }

    /// Moves each sandbox to the handover of its service. Returns whether any has changed, in which
    /// case the caller must commit the host rules.
    pub(super) async fn review_host_ports(&self, state: &mut State) -> Result<bool> {
        // The restored handovers stay in force until the caller has set the current ones.
        if state.host_port_handovers.is_none() {
            return Ok(false);
        }

        let mut outdated = Vec::new();
        for record in state.sandboxes.values().map(|sandbox| &sandbox.record) {
            let handover = state.requested_handover(record);
            if !record.ports.is_empty() && record.handover != handover {
                outdated.push(SandboxRecord { handover, ..record.clone() });
            }
        }

        let mut is_changed = false;
        for record in outdated {
            let Some(reservations) = self.reserve_host_ports(&record).await? else { continue };
            self.inner.records.save_sandbox(&record).await?;

            let sandbox = state.sandbox_mut(&record.id)?;
            sandbox.record = record;
            sandbox.reservations = reservations;
            is_changed = true;
        }
        Ok(is_changed)
    }

    /// Returns the reservations that `record` needs, or `None` if a port cannot be bound yet.
    async fn reserve_host_ports(&self, record: &SandboxRecord) -> Result<Option<Vec<Reservation>>> {
        if record.handover.is_some() {
            return Ok(Some(Vec::new()));
        }

        // The relay binds an IPv6 port.
        let mut ports = record.ports.clone();
        ports.retain(|bound| !bound.port.claim().is_ipv6());
        let reserve_all = move || ports.iter().map(|bound| reserve_bound(bound).ok()).collect();
        self.inner.host.links.ns().run(reserve_all).await
    }
}

impl State {
    /// Returns the handover of the sandbox's service.
    pub(super) fn requested_handover(&self, record: &SandboxRecord) -> Option<PortHandover> {
        let service = &record.member.as_ref()?.identity.service;
        self.host_port_handovers.as_ref()?.get(service).copied()
    }
}
