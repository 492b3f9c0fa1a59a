//! Host ports that forward to a single container.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::port_reservation::{Reservation, reserve};
use super::{NodeNet, SandboxState, State};
use crate::change::Changes;
use crate::error::{NetError, Result};
use crate::record::BoundPort;
use crate::table::{HostPort, NODE_LOCAL_PREFIX, Protocol, Sandbox, require_ipv4};

impl NodeNet {
    /// Publishes host ports for a sandbox. Has no effect if the sandbox already has host ports.
    pub async fn publish_ports(&self, id: &str, ports: &[HostPort]) -> Result<Sandbox> {
        let mut state = self.inner.state.lock().await;
        let record = state.sandbox_mut(id)?.record.clone();
        if ports.is_empty() || !record.ports.is_empty() {
            return Ok(self.to_sandbox(&record));
        }
        // Work on a copy so that a port conflict leaves no partial state.
        let mut staged = SandboxState::new(record);
        for port in ports {
            self.publish(&state, &mut staged, port).await?;
        }
        self.inner.records.save_sandbox(&staged.record).await?;
        let sandbox = state.sandbox_mut(id)?;
        sandbox.record.ports.clone_from(&staged.record.ports);
        sandbox.reservations.append(&mut staged.reservations);
        let networks: BTreeSet<String> =
            staged.record.ports.iter().map(|p| p.network_id.clone()).collect();
        let mut changes = Changes::default();
        for network in networks {
            state.set_network_rules(&network, &mut changes).await?;
        }
        self.set_host_rules(&mut state, &mut changes).await?;
        Ok(self.to_sandbox(&staged.record))
    }

    /// Returns the host ports of standalone containers, each paired with its container ID.
    pub async fn standalone_ports(&self) -> Vec<(String, HostPort)> {
        let state = self.inner.state.lock().await;
        let ports = state.sandboxes.values().filter_map(|sandbox| {
            let id = sandbox.record.id.strip_prefix(NODE_LOCAL_PREFIX)?;
            Some(sandbox.record.ports.iter().map(|bound| (id.to_owned(), bound.port)))
        });
        ports.flatten().collect()
    }

    /// Returns the addresses of the sockets that reserve host ports for containers.
    pub async fn reserved_addresses(&self, protocol: Protocol) -> BTreeSet<SocketAddr> {
        let state = self.inner.state.lock().await;
        let ports = state.sandboxes.values().flat_map(|sandbox| &sandbox.record.ports);
        let ports = ports.map(|bound| bound.port).filter(|port| port.protocol == protocol);
        let any = IpAddr::from(Ipv4Addr::UNSPECIFIED);
        ports.map(|port| (port.host_ip.unwrap_or(any), port.published).into()).collect()
    }

    /// Removes all host ports from a sandbox.
    pub async fn unpublish_ports(&self, id: &str) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        let sandbox = state.sandbox_mut(id)?;
        let ports = std::mem::take(&mut sandbox.record.ports);
        // Hold the reservations until the rules are removed.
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

    /// Reserves a host port and records its mapping to the container.
    pub(super) async fn publish(
        &self,
        state: &State,
        sandbox: &mut SandboxState,
        port: &HostPort,
    ) -> Result<()> {
        let id = sandbox.record.id.clone();
        if port.target == 0 {
            return Err(NetError::Invalid(format!("invalid target port 0 for sandbox {id}")));
        }
        let Some(attachment) = state.default_attachment(&sandbox.record) else {
            return Err(NetError::Invalid(format!(
                "cannot publish host ports for sandbox {id}: all of its networks are internal"
            )));
        };
        let network_id = attachment.network_id.clone();
        let address = require_ipv4("address", attachment.address)?;
        state.check_port_available(&id, port, &sandbox.record.ports)?;
        let reservation = self.reserve(&id, port).await?;
        let mut bound = BoundPort {
            port: HostPort { published: reservation.port, ..*port },
            network_id,
            address,
            inner: reservation.port,
        };
        let used_uplink_ports = state.used_uplink_ports(&bound, &sandbox.record.ports);
        while used_uplink_ports.contains(&bound.inner) {
            // The same port is published on two host addresses. The intermediate port on the uplink only has to be
            // unique per network and protocol.
            bound.inner = bound.inner.checked_add(1).unwrap_or(1);
        }
        sandbox.record.ports.push(bound);
        sandbox.reservations.push(reservation);
        Ok(())
    }

    async fn reserve(&self, id: &str, port: &HostPort) -> Result<Reservation> {
        let host = self.inner.host.links.ns();
        let address = port.host_ip.map(|ip| require_ipv4("host ip", ip)).transpose()?;
        let result = reserve(host, address, port.protocol, port.published).await;
        result.map_err(|error| match error.errno() {
            Some(libc::EADDRINUSE) => port_in_use_error(id, port, "a host process".to_owned()),
            _ => error,
        })
    }
}

impl State {
    /// Rejects a host port that is already used by another container or a published service.
    fn check_port_available(&self, id: &str, port: &HostPort, pending: &[BoundPort]) -> Result<()> {
        let is_same_port = |protocol: Protocol, published: u16| {
            protocol == port.protocol && published == port.published && published != 0
        };
        if self.ingress_ports.iter().any(|p| is_same_port(p.protocol, p.published)) {
            return Err(port_in_use_error(id, port, "a published service".to_owned()));
        }
        let conflicts = |other: &HostPort| {
            let is_wildcard = |ip: Option<IpAddr>| ip.is_none_or(|ip| ip.is_unspecified());
            let overlaps = is_wildcard(other.host_ip)
                || is_wildcard(port.host_ip)
                || other.host_ip == port.host_ip;
            overlaps && is_same_port(other.protocol, other.published)
        };
        for sandbox in self.sandboxes.values() {
            if sandbox.record.ports.iter().any(|bound| conflicts(&bound.port)) {
                return Err(port_in_use_error(id, port, format!("sandbox {}", sandbox.record.id)));
            }
        }
        if pending.iter().any(|bound| conflicts(&bound.port)) {
            return Err(port_in_use_error(id, port, "the same sandbox".to_owned()));
        }
        Ok(())
    }

    /// Returns the uplink ports in use for the network and protocol of `bound`.
    fn used_uplink_ports(&self, bound: &BoundPort, pending: &[BoundPort]) -> BTreeSet<u16> {
        let ports =
            self.sandboxes.values().flat_map(|sandbox| &sandbox.record.ports).chain(pending);
        let same_network = ports.filter(|other| {
            other.network_id == bound.network_id && other.port.protocol == bound.port.protocol
        });
        same_network.map(|other| other.inner).collect()
    }
}

fn port_in_use_error(id: &str, port: &HostPort, holder: String) -> NetError {
    NetError::PortInUse {
        port: port.published,
        protocol: port.protocol.name(),
        requested_by: format!("sandbox {id}"),
        holder,
    }
}
