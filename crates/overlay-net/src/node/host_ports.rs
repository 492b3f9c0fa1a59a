//! Host ports that forward to a single container.

use std::collections::BTreeSet;

use super::port_allocator::PortAllocator;
use super::{NodeNet, SandboxState, State};
use crate::change::Changes;
use crate::error::{NetError, Result};
use crate::network::assign_uplink_ports;
use crate::port_range::PortRange;
use crate::table::{Sandbox, require_ipv4};

impl NodeNet {
    /// Publishes host ports for a sandbox. Has no effect if the sandbox already has host ports.
    pub async fn publish_ports(
        &self,
        id: &str,
        ports: &[impl Into<PortRange> + Copy],
    ) -> Result<Sandbox> {
        let mut state = self.inner.state.lock().await;
        let record = state.sandbox_mut(id)?.record.clone();

        if ports.is_empty() || !record.ports.is_empty() {
            return Ok(self.to_sandbox(&record));
        }

        // Work on a copy so that a port conflict leaves no partial state.
        let mut staged = SandboxState::new(record);
        let ports: Vec<PortRange> = ports.iter().map(|port| (*port).into()).collect();
        self.publish(&state, &mut staged, ports).await?;
        self.inner.records.save_sandbox(&staged.record).await?;

        let sandbox = state.sandbox_mut(id)?;
        sandbox.record.ports.clone_from(&staged.record.ports);
        sandbox.record.handover = staged.record.handover;
        sandbox.reservations.append(&mut staged.reservations);

        let networks: BTreeSet<String> =
            staged.record.ports.iter().map(|port| port.network_id.clone()).collect();
        let mut changes = Changes::default();
        for network in networks {
            state.set_network_rules(&network, &mut changes).await?;
        }
        self.set_host_rules(&mut state, &mut changes).await?;
        Ok(self.to_sandbox(&staged.record))
    }

    /// Removes all host ports from a sandbox.
    pub async fn unpublish_ports(&self, id: &str) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        let sandbox = state.sandbox_mut(id)?;
        let ports = std::mem::take(&mut sandbox.record.ports);

        // Keep the ports reserved until the rules are removed, so that no other process binds a
        // port that is still forwarded.
        let _reservations = std::mem::take(&mut sandbox.reservations);
        let record = sandbox.record.clone();
        if ports.is_empty() {
            return Ok(());
        }

        self.inner.records.save_sandbox(&record).await?;
        let mut changes = Changes::default();
        self.set_host_rules(&mut state, &mut changes).await?;
        let networks: BTreeSet<String> = ports.into_iter().map(|port| port.network_id).collect();
        for network in networks {
            state.set_network_rules(&network, &mut changes).await?;
        }
        Ok(())
    }

    /// Reserves host ports and records their mappings to a container that has no ports yet.
    pub(super) async fn publish(
        &self,
        state: &State,
        sandbox: &mut SandboxState,
        ports: Vec<PortRange>,
    ) -> Result<()> {
        if ports.is_empty() {
            return Ok(());
        }

        let id = &sandbox.record.id;
        let Some(attachment) = state.default_attachment(&sandbox.record) else {
            return Err(NetError::Invalid(format!(
                "cannot publish host ports for sandbox {id}: all of its networks are internal"
            )));
        };
        if let Some(lan) = &attachment.lan {
            return Err(NetError::Invalid(format!(
                "cannot publish host ports for sandbox {id}: its default route uses a {} network",
                lan.options.kind.driver()
            )));
        }

        let target = (attachment.network_id.as_str(), require_ipv4("address", attachment.address)?);
        let mut allocator = PortAllocator::new(
            id,
            target,
            state.gateway_aliases(),
            self.inner.socket_holders.clone(),
        );
        allocator.set_services(state.service_port_owners(), state.earlier_claims().collect());
        for (port, uplink_port) in assign_uplink_ports(&state.ingress_ports) {
            allocator.add_uplink_port(port.protocol, uplink_port);
        }
        for (id, other) in &state.sandboxes {
            for bound in &other.record.ports {
                allocator.add_sandbox_port(id, bound);
            }
        }

        let handover = state.requested_handover(&sandbox.record);
        if handover.is_some() {
            allocator.allow_handover();
        }

        let allocate_all = move || {
            ports.into_iter().map(|range| allocator.allocate(range)).collect::<Result<Vec<_>>>()
        };
        let allocated = self.inner.host.links.ns().run(allocate_all).await??;
        let (ports, reservations): (Vec<_>, Vec<_>) = allocated.into_iter().unzip();
        sandbox.record.ports = ports;
        sandbox.record.handover = handover;
        sandbox.reservations = reservations.into_iter().flatten().collect();
        // The relay binds an IPv6 port again.
        sandbox.reservations.retain(|reservation| !reservation.claim.is_ipv6());
        Ok(())
    }
}
