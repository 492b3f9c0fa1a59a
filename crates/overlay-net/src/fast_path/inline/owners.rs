//! Tells the programs which node may use a source address.
//! The tunnel process checks the same for the packets that it decrypts.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::{Endpoint, InlineMaps};
use crate::map_diff::differences;
use crate::table::NetworkTable;

/// The entries of one network. Dropping this value removes them.
#[derive(Debug)]
pub(in crate::fast_path) struct Owners {
    maps: Arc<InlineMaps>,
    vni: u32,
    /// The table that `nodes` was computed from.
    table: Option<Arc<NetworkTable>>,
    /// The node address for each address that a peer may use.
    nodes: BTreeMap<Ipv4Addr, Ipv4Addr>,
}

impl Owners {
    pub fn new(maps: Arc<InlineMaps>, vni: u32) -> Self {
        Self { maps, vni, table: None, nodes: BTreeMap::new() }
    }

    /// After an error, this value must be dropped.
    pub fn update(&mut self, table: &Arc<NetworkTable>) -> io::Result<()> {
        if self.table.as_ref().is_some_and(|known| Arc::ptr_eq(known, table)) {
            return Ok(());
        }
        self.table = Some(Arc::clone(table));

        let peers = table.peers.iter().map(|peer| (peer.node_address, peer.node_address));
        let containers = table.endpoints.iter().map(|remote| (remote.address, remote.node_address));
        let old = std::mem::replace(&mut self.nodes, containers.chain(peers).collect());

        let mut result = Ok(());
        for (address, _, node) in differences(&old, &self.nodes) {
            let endpoint = self.endpoint(*address);
            match node {
                Some(node) => result = result.and(self.maps.owners.set(&endpoint, &node.octets())),
                None => self.maps.owners.remove(&endpoint),
            }
        }
        result
    }

    /// Leaves the addresses in the maps when this value is dropped.
    pub fn abandon(&mut self) {
        self.nodes.clear();
    }

    fn endpoint(&self, address: Ipv4Addr) -> Endpoint {
        Endpoint { vni: self.vni, address: address.octets() }
    }
}

impl Drop for Owners {
    fn drop(&mut self) {
        for address in self.nodes.keys() {
            self.maps.owners.remove(&self.endpoint(*address));
        }
    }
}
