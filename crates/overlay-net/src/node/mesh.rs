//! Peer nodes: membership, WireGuard tunnels and path probes.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use swarm_wireguard::protocol::{Paths, Status, VERSION};

use super::NodeNet;
use crate::change::Changes;
use crate::error::{NetError, Result};
use crate::probe::{Probe, ProbeReport, Target};
use crate::table::Peer;
use crate::tunnel::{LocalEndpoint, Mesh, TunnelKey, encrypted_port};

impl NodeNet {
    /// Sets the peer nodes and the shared cluster secrets. Overlay frames are accepted only from
    /// these peers.
    ///
    /// Generates a new node key if there is a new secret, and returns the keys to distribute to the
    /// other nodes. Call this periodically so that superseded keys are dropped.
    pub async fn set_mesh(&self, mesh: &Mesh) -> Result<Vec<TunnelKey>> {
        let mut addresses = BTreeSet::new();
        for peer in &mesh.peers {
            if let Some(IpAddr::V4(local_address)) = peer.endpoints.first() {
                addresses.insert(*local_address);
            }
        }
        self.set_peer_addresses(addresses).await?;

        self.inner.tunnel.set_mesh(self.inner.host.endpoint(), mesh, &self.inner.records).await
    }

    /// Deletes this node's keys. A node that leaves and rejoins a cluster gets a new ID, and its
    /// peers briefly list both IDs. The peers could not distinguish the two entries if the key were
    /// the same.
    pub async fn delete_keys(&self) -> Result<()> {
        self.inner.tunnel.delete_keys(&self.inner.records).await
    }

    /// Changes the data-path address. `address` is a loopback address if the node is not in a
    /// cluster. `vxlan_port` must be the same on all nodes.
    pub async fn set_data_path(&self, address: IpAddr, vxlan_port: u16) -> Result<()> {
        let endpoint = LocalEndpoint { address, vxlan_port };
        let mut state = self.inner.state.lock().await;
        let host = &self.inner.host;
        if host.endpoint() == endpoint {
            return Ok(());
        }

        self.inner.underlay.set_address(&host.links, endpoint.address).await?;
        host.set_endpoint(endpoint);
        if endpoint.address.is_loopback() {
            self.inner.records.delete_nodes().await?;
            state.peer_addresses = None;
        }

        // The node may have moved to another site, so its confirmations are void.
        let mut claims = state.peer_claims.clone();
        claims.values_mut().for_each(|is_confirmed| *is_confirmed = false);
        if endpoint.address.is_loopback() {
            claims.clear();
        }
        self.replace_peer_claims(&mut state, claims).await?;

        // The next change of the mesh repeats this, but it depends on reaching a manager.
        if let Err(error) = self.inner.tunnel.set_address(address).await {
            tracing::warn!(%error, "failed to pass the new address to the tunnel process");
        }

        // The VXLAN devices still use the old address, so force the next apply to read them from
        // the kernel.
        for network in state.networks.values_mut() {
            network.kernel_state = None;
        }
        self.set_host_rules(&mut state, &mut Changes::default()).await
    }

    async fn set_peer_addresses(&self, nodes: BTreeSet<Ipv4Addr>) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        if state.peer_addresses.as_ref() == Some(&nodes) {
            return Ok(());
        }

        self.inner.records.update_nodes(&nodes).await?;
        state.peer_addresses = Some(nodes);
        self.set_host_rules(&mut state, &mut Changes::default()).await
    }

    /// Returns the status of `swarmd-wireguard`, restarting it if it has exited. Returns `None` if
    /// this node has no encrypted networks.
    pub async fn tunnel_status(&self) -> Result<Option<Status>> {
        self.inner.tunnel.status().await
    }

    /// Returns whether `swarmd-wireguard` runs another protocol version than this daemon.
    pub async fn is_tunnel_outdated(&self) -> Result<bool> {
        Ok(self.tunnel_status().await?.is_some_and(|status| status.version != VERSION))
    }

    /// Contacts the preferred relays, in case a router has changed this node's public address.
    pub async fn check_relays(&self) -> Result<()> {
        self.inner.tunnel.check_relays().await
    }

    /// Returns the peers without a direct tunnel, once they differ from `known`. Cancel safe.
    pub async fn wait_for_paths(&self, known: &Paths) -> Paths {
        self.inner.tunnel.wait_for_paths(known).await
    }

    /// Waits until `swarmd-wireguard` exits. Applying any encrypted network restarts it.
    pub async fn wait_tunnel_exit(&self) {
        self.inner.tunnel.wait_exit().await;
    }

    /// Returns the UDP port for encrypted or unencrypted networks.
    pub fn data_path_port(&self, encrypted: bool) -> u16 {
        let vxlan_port = self.inner.host.endpoint().vxlan_port;
        if encrypted { encrypted_port(vxlan_port) } else { vxlan_port }
    }

    /// Probes the paths to the other nodes of an applied network and checks whether its packets are
    /// readable on the wire. Takes about a second and does not disrupt traffic.
    pub async fn probe(&self, network_id: &str) -> Result<ProbeReport> {
        let state = self.inner.state.lock().await;
        let network = state.network(network_id)?;
        let Some(table) = &network.table else {
            return Err(NetError::UnknownNetwork(network_id.to_owned()));
        };

        let host = &self.inner.host;
        let vxlan_port = host.endpoint().vxlan_port;
        let probe = Probe {
            ns: network.ns().clone(),
            host_ns: host.links.ns().clone(),
            vni: table.vni,
            mtu: network.record.mtu,
            node_address: table.node_address,
            targets: table.peers.iter().map(probe_target).collect(),
            shortcut: state.fast_path.peers(network_id),
            spoof_ports: [vxlan_port, encrypted_port(vxlan_port)],
        };

        drop(state);
        probe.run().await
    }
}

fn probe_target(peer: &Peer) -> Target {
    Target { node_id: peer.id.clone(), underlay: peer.underlay, node_address: peer.node_address }
}
