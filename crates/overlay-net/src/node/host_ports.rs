//! Ports of the host that lead to one container each.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::port_reservation::{Reservation, reserve};
use super::{NodeNet, SandboxState, State};
use crate::change::Changes;
use crate::error::{NetError, Result};
use crate::record::BoundPort;
use crate::table::{HostPort, NODE_PREFIX, Protocol, Sandbox, ipv4};

impl NodeNet {
    /// Publishes ports of the host for a sandbox that has none yet. If it has some, nothing is changed.
    pub async fn publish_ports(&self, id: &str, ports: &[HostPort]) -> Result<Sandbox> {
        let mut state = self.inner.state.lock().await;
        let record = state.sandbox_mut(id)?.record.clone();
        if ports.is_empty() || !record.ports.is_empty() {
            return Ok(self.describe(&record));
        }
        // On a copy, so that nothing is half done if one of the ports is taken.
        let mut copy = SandboxState::new(record);
        for port in ports {
            self.publish(&state, &mut copy, port).await?;
        }
        self.inner.records.save_sandbox(&copy.record).await?;
        let sandbox = state.sandbox_mut(id)?;
        sandbox.record.ports.clone_from(&copy.record.ports);
        sandbox.reservations.append(&mut copy.reservations);
        let networks: BTreeSet<String> =
            copy.record.ports.iter().map(|p| p.network_id.clone()).collect();
        let mut changes = Changes::default();
        for network in networks {
            state.set_network_rules(&network, &mut changes).await?;
        }
        self.set_host_rules(&mut state, &mut changes).await?;
        Ok(self.describe(&copy.record))
    }

    /// The ports of the host that lead to containers of its users, each with the id of its container.
    pub async fn standalone_ports(&self) -> Vec<(String, HostPort)> {
        let state = self.inner.state.lock().await;
        let ports = state.sandboxes.values().filter_map(|sandbox| {
            let id = sandbox.record.id.strip_prefix(NODE_PREFIX)?;
            Some(sandbox.record.ports.iter().map(|bound| (id.to_owned(), bound.port)))
        });
        ports.flatten().collect()
    }

    /// The addresses of the sockets that reserve ports of the host for containers.
    pub async fn reservations(&self, protocol: Protocol) -> BTreeSet<SocketAddr> {
        let state = self.inner.state.lock().await;
        let ports = state.sandboxes.values().flat_map(|sandbox| &sandbox.record.ports);
        let ports = ports.map(|bound| bound.port).filter(|port| port.protocol == protocol);
        let any = IpAddr::from(Ipv4Addr::UNSPECIFIED);
        ports.map(|port| (port.host_ip.unwrap_or(any), port.published).into()).collect()
    }

    /// Takes all ports of the host from a sandbox.
    pub async fn unpublish_ports(&self, id: &str) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        let sandbox = state.sandbox_mut(id)?;
        let ports = std::mem::take(&mut sandbox.record.ports);
        // Nobody else gets them before the rules are gone.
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

    /// Reserves one host port and records how it leads to the container.
    pub(super) async fn publish(
        &self,
        state: &State,
        sandbox: &mut SandboxState,
        port: &HostPort,
    ) -> Result<()> {
        let id = sandbox.record.id.clone();
        if port.target == 0 {
            return Err(NetError::Invalid(format!("target port 0 of sandbox {id}")));
        }
        let Some(attachment) = state.default_attachment(&sandbox.record) else {
            return Err(NetError::Invalid(format!(
                "sandbox {id} has host ports but only internal networks"
            )));
        };
        let network_id = attachment.network_id.clone();
        let address = ipv4("address", attachment.address)?;
        state.check_port_available(&id, port, &sandbox.record.ports)?;
        let reservation = self.reserve(&id, port).await?;
        let mut bound = BoundPort {
            port: HostPort { published: reservation.port, ..*port },
            network_id,
            address,
            inner: reservation.port,
        };
        let used = state.inner_ports(&bound, &sandbox.record.ports);
        while used.contains(&bound.inner) {
            // The same port is published on two addresses of the host. Behind the uplink any other number will do.
            bound.inner = bound.inner.checked_add(1).unwrap_or(1);
        }
        sandbox.record.ports.push(bound);
        sandbox.reservations.push(reservation);
        Ok(())
    }

    async fn reserve(&self, id: &str, port: &HostPort) -> Result<Reservation> {
        let host = self.inner.host.links.ns();
        let address = port.host_ip.map(|ip| ipv4("host ip", ip)).transpose()?;
        let result = reserve(host, address, port.protocol, port.published).await;
        result.map_err(|error| match error.errno() {
            Some(libc::EADDRINUSE) => port_taken(id, port, "a process of the host".to_owned()),
            _ => error,
        })
    }
}

impl State {
    /// Refuses a host port that another container or a published service has.
    fn check_port_available(&self, id: &str, port: &HostPort, pending: &[BoundPort]) -> Result<()> {
        let is_same_port = |protocol: Protocol, published: u16| {
            protocol == port.protocol && published == port.published && published != 0
        };
        if self.ingress.iter().any(|p| is_same_port(p.protocol, p.published)) {
            return Err(port_taken(id, port, "a published service".to_owned()));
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
                return Err(port_taken(id, port, format!("sandbox {}", sandbox.record.id)));
            }
        }
        if pending.iter().any(|bound| conflicts(&bound.port)) {
            return Err(port_taken(id, port, "itself".to_owned()));
        }
        Ok(())
    }

    /// The inner ports that are taken in the network of a port, for its protocol.
    fn inner_ports(&self, bound: &BoundPort, pending: &[BoundPort]) -> BTreeSet<u16> {
        let ports =
            self.sandboxes.values().flat_map(|sandbox| &sandbox.record.ports).chain(pending);
        let same_network = ports.filter(|other| {
            other.network_id == bound.network_id && other.port.protocol == bound.port.protocol
        });
        same_network.map(|other| other.inner).collect()
    }
}

fn port_taken(id: &str, port: &HostPort, holder: String) -> NetError {
    NetError::PortInUse {
        port: port.published,
        protocol: port.protocol.name(),
        requested_by: format!("sandbox {id}"),
        holder,
    }
}
