//! Derives the traffic that must pass the host's firewall from the node's networks and peers.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::NodeNet;
use crate::change::Changes;
use crate::error::Result;
use crate::firewall::{
    self, ClosedPorts, FirewallBlock, Forwarding, HostFirewall, Listener, OutputBlock,
};
use crate::table::Protocol;
use crate::tunnel::encrypted_port;

/// Maximum number of peer addresses that the firewall's rules are evaluated for.
const MAX_SAMPLED_PEERS: usize = 8;

/// The condition under which the host must forward container traffic.
#[derive(PartialEq, Eq)]
enum ForwardingNeed {
    IfNodeHasNetworks,
    /// A network is about to be created.
    Always,
}

impl NodeNet {
    /// Returns the container and cluster traffic that the host's firewall drops, after any pending
    /// repair. `listen_addr` is the node's TCP address for cluster management, and `client_ports`
    /// are the TCP ports on which it serves external clients.
    pub async fn firewall_blocks(
        &self,
        listen_addr: Option<SocketAddr>,
        client_ports: &[u16],
    ) -> Result<Vec<FirewallBlock>> {
        let mut listeners = self.listeners(listen_addr).await?;
        listeners.extend(client_ports.iter().map(|port| Listener {
            protocol: Protocol::Tcp,
            port: *port,
            address: None,
            interface: None,
            sources: vec![None],
        }));
        self.find_blocks(ForwardingNeed::IfNodeHasNetworks, &listeners).await
    }

    /// Prepares the host's firewall for a container with published ports, and returns the chains
    /// that still drop its traffic.
    pub async fn prepare_forwarding(&self) -> Result<Vec<FirewallBlock>> {
        let listeners = [];
        self.find_blocks(ForwardingNeed::Always, &listeners).await
    }

    /// Returns a chain of the host's firewall that keeps the host from its own published ports.
    pub async fn output_block(&self) -> Result<Option<OutputBlock>> {
        let mut host_firewall = self.inner.firewall.lock().await;
        host_firewall.refresh().await?;
        Ok(host_firewall.tables().find_map(firewall::output_block))
    }

    /// Returns the ports that the host's firewall would close if they were published now.
    pub async fn closed_ports(&self) -> Result<Vec<ClosedPorts>> {
        let mut firewall = self.inner.firewall.lock().await;
        firewall.refresh().await?;
        self.apply_input_rules(&firewall).await?;
        Ok(firewall.closed_ports(&self.forwarding().await?))
    }

    /// Adds the accept rules to the host's firewall if the node has networks, and otherwise removes
    /// them. Applies its input rules to the published ports.
    pub(super) async fn reconcile_firewall(&self) -> Result<Changes> {
        let mut firewall = self.inner.firewall.lock().await;
        let changes = firewall.reconcile(&self.forwarding().await?).await?;
        self.apply_input_rules(&firewall).await?;
        Ok(changes)
    }

    async fn apply_input_rules(&self, firewall: &HostFirewall) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        if state.input_rules == *firewall.input_rules() {
            return Ok(());
        }

        // The administrator has changed the firewall, so following it is not a repair.
        state.input_rules = Arc::clone(firewall.input_rules());
        self.set_host_rules(&mut state, &mut Changes::default()).await
    }

    /// Like [`NodeNet::reconcile_firewall`], but leaves a failure to the next repair.
    pub(super) async fn update_firewall(&self) {
        if let Err(error) = self.reconcile_firewall().await {
            tracing::warn!(%error, "failed to update the host firewall");
        }
    }

    async fn find_blocks(
        &self,
        need: ForwardingNeed,
        listeners: &[Listener],
    ) -> Result<Vec<FirewallBlock>> {
        let mut host_firewall = self.inner.firewall.lock().await;
        let mut forwarding = self.forwarding().await?;
        if need == ForwardingNeed::Always {
            forwarding.is_needed = true;
        }
        host_firewall.reconcile(&forwarding).await?;

        let tables = host_firewall.tables();
        Ok(tables.flat_map(|table| firewall::blocks(table, &forwarding, listeners)).collect())
    }

    async fn forwarding(&self) -> Result<Forwarding> {
        let state = self.inner.state.lock().await;
        let interfaces = self.inner.underlay.interfaces(&self.inner.host.links).await?;
        let external = interfaces.egress.or(interfaces.data_path);
        let has_ipv6_egress =
            state.networks.values().any(|network| network.record.has_ipv6_egress());
        Ok(Forwarding { is_needed: !state.networks.is_empty(), has_ipv6_egress, external })
    }

    /// Returns the ports on which this node receives traffic from other nodes.
    async fn listeners(&self, listen_addr: Option<SocketAddr>) -> Result<Vec<Listener>> {
        let state = self.inner.state.lock().await;
        // Only the rules for IPv4 are evaluated.
        let address = self.inner.host.endpoint().ipv4();
        if address.is_loopback() || address.is_unspecified() {
            return Ok(Vec::new());
        }

        let interface = self.inner.underlay.interfaces(&self.inner.host.links).await?.data_path;
        let peers = state.peer_addresses.iter().flatten().take(MAX_SAMPLED_PEERS);
        let mut sources: Vec<_> = peers.copied().map(Some).collect();
        if sources.is_empty() {
            // No peer is known yet, so evaluate the rules for an unknown sender.
            sources.push(None);
        }

        // The TCP port is checked only if it is on the data-path address. For any other address,
        // the interface and the senders are unknown.
        let mut ports = Vec::new();
        if let Some(tcp) = listen_addr
            && tcp.ip() == IpAddr::V4(address)
        {
            ports.push((Protocol::Tcp, tcp.port()));
        }
        let vxlan_port = self.inner.host.endpoint().vxlan_port;
        let mut records = state.networks.values().map(|network| &network.record);
        if records.any(|record| record.vni != 0 && !record.encrypted) {
            ports.push((Protocol::Udp, vxlan_port));
        }
        ports.push((Protocol::Udp, encrypted_port(vxlan_port)));

        let listeners = ports.into_iter().map(|(protocol, port)| Listener {
            protocol,
            port,
            address: Some(address),
            interface: interface.clone(),
            sources: sources.clone(),
        });
        Ok(listeners.collect())
    }
}
