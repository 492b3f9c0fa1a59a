//! The other nodes: who they are, the tunnels to them, and probes of the paths between the nodes.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use swarm_wireguard::protocol::Status;

use super::NodeNet;
use crate::change::Changes;
use crate::error::{NetError, Result};
use crate::probe::{Probe, ProbeReport, Target};
use crate::table::{Peer, ipv4};
use crate::tunnel::{LocalEndpoint, Mesh, TunnelKey, mesh_port};

impl NodeNet {
    /// Sets the other nodes, from which alone frames of networks are accepted, and the secrets that all nodes share.
    ///
    /// Makes this node a new key when there is a new secret. Returns the keys that the other nodes must know. Call it again now
    /// and then: that is when replaced keys are dropped.
    pub async fn set_mesh(&self, mesh: &Mesh) -> Result<Vec<TunnelKey>> {
        self.set_nodes(mesh.peers.iter().map(|peer| peer.underlay).collect()).await?;
        self.inner.tunnel.set_mesh(self.inner.host.endpoint(), mesh, &self.inner.records).await
    }

    /// Forgets this node's keys. A node that leaves its cluster and joins again has another id, and the other nodes know both ids
    /// for a while: with the same key they would take one for the other.
    pub async fn delete_keys(&self) -> Result<()> {
        self.inner.tunnel.delete_keys(&self.inner.records).await
    }

    /// Has this node be reached at another address from now on: one of the host's, or a loopback address while the node is in no
    /// cluster. `vxlan_port` is the same on all nodes.
    pub async fn set_data_path(&self, address: IpAddr, vxlan_port: u16) -> Result<()> {
        let endpoint = LocalEndpoint { address: ipv4("data path", address)?, vxlan_port };
        let (mut state, host) = (self.inner.state.lock().await, &self.inner.host);
        if host.endpoint() == endpoint {
            return Ok(());
        }
        self.inner.underlay.set_address(&host.links, endpoint.address).await?;
        host.set_endpoint(endpoint);
        if endpoint.address.is_loopback() {
            self.inner.records.delete_nodes().await?;
            state.nodes = None;
        }
        // The links to the other nodes have the old address, so the next application reads them.
        state.networks.values_mut().for_each(|network| network.state = None);
        self.set_host_rules(&mut state, &mut Changes::default()).await
    }

    async fn set_nodes(&self, nodes: BTreeSet<Ipv4Addr>) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        if state.nodes.as_ref() == Some(&nodes) {
            return Ok(());
        }
        self.inner.records.update_nodes(&nodes).await?;
        state.nodes = Some(nodes);
        self.set_host_rules(&mut state, &mut Changes::default()).await
    }

    /// The status of `swarmd-wireguard`, which is started again if it has died. None if this node has no encrypted network.
    pub async fn tunnel_status(&self) -> Result<Option<Status>> {
        self.inner.tunnel.status().await
    }

    /// Waits until `swarmd-wireguard` has ended. Applying any encrypted network starts it again.
    pub async fn wait_tunnel_exit(&self) {
        self.inner.tunnel.wait_exit().await;
    }

    /// The UDP port of encrypted networks, or of the others.
    pub fn data_path_port(&self, encrypted: bool) -> u16 {
        let vxlan = self.inner.host.endpoint().vxlan_port;
        if encrypted { mesh_port(vxlan) } else { vxlan }
    }

    /// Probes the paths from this node to the other nodes of a network that was applied, and whether packets can be read on the
    /// wire. Takes about a second, during which the network goes on.
    pub async fn probe(&self, network_id: &str) -> Result<ProbeReport> {
        let state = self.inner.state.lock().await;
        let network = state.network(network_id)?;
        let unknown = || NetError::UnknownNetwork(network_id.to_owned());
        let table = network.table.as_ref().ok_or_else(unknown)?;
        let target = |peer: &Peer| {
            let underlay = ipv4("data path", peer.underlay).ok()?;
            Some(Target { node: peer.id.clone(), underlay, address: peer.node_address })
        };
        let host = &self.inner.host;
        let probe = Probe {
            ns: network.ns().clone(),
            host: host.links.ns().clone(),
            vni: table.vni,
            mtu: network.record.mtu,
            node_address: table.node_address,
            targets: table.peers.iter().filter_map(target).collect(),
            ports: [false, true].map(|encrypted| self.data_path_port(encrypted)),
        };
        drop(state);
        probe.run().await
    }
}
