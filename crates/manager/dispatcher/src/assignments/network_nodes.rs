//! The addresses of the nodes on each network. A node receives only the lists of its networks,
//! so a task that brings its node onto a network causes no message to the nodes outside of it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Network, NetworkNodesAssignment, Node, NodeAddress, NodeAttachment};
use swarm_raft_store::View;

use crate::assignments::shared_item::SharedItem;

/// The lists of all networks in one view.
#[derive(Debug, Default)]
pub(crate) struct NetworkNodes {
    view: View,
    /// Omits the networks without nodes.
    by_network: HashMap<IdBuf<Network>, NodeList>,
}

#[derive(Debug, Default)]
struct NodeList {
    addresses: BTreeMap<IdBuf<Node>, String>,
    /// The assignment for `addresses`, once a node has needed it.
    item: Option<Arc<SharedItem>>,
}

impl NetworkNodes {
    /// Advances to `view`. The cost is proportional to the number of changes.
    pub(crate) fn advance(&mut self, view: &View) {
        let before = std::mem::replace(&mut self.view, view.clone());
        for (old, new) in view.changes_since::<Node>(&before) {
            let Some(node) = old.or(new) else { continue };
            let (old, new) = (attachments(old), attachments(new));

            for attachment in old.iter().filter(|attachment| !new.contains(attachment)) {
                self.remove(attachment.network_id(), node.id());
            }
            for attachment in new.iter().filter(|attachment| !old.contains(attachment)) {
                let list = self.by_network.entry(attachment.network_id().to_owned()).or_default();
                list.addresses.insert(node.id().to_owned(), attachment.address.clone());
                list.item = None;
            }
        }
    }

    fn remove(&mut self, network_id: &Id<Network>, node_id: &Id<Node>) {
        let Some(list) = self.by_network.get_mut(network_id) else { return };
        list.addresses.remove(node_id);
        list.item = None;
        if list.addresses.is_empty() {
            self.by_network.remove(network_id);
        }
    }

    /// Returns the list of a network, or `None` if no node is attached to it.
    pub(crate) fn get(&mut self, network_id: &Id<Network>) -> Option<Arc<SharedItem>> {
        let NodeList { addresses, item } = self.by_network.get_mut(network_id)?;
        let item = item.get_or_insert_with(|| {
            let mut nodes = Vec::with_capacity(addresses.len());
            for (node_id, address) in addresses.iter() {
                nodes.push(NodeAddress { node_id: node_id.to_string(), address: address.clone() });
            }
            let id = network_id.to_string();
            SharedItem::network_nodes(NetworkNodesAssignment { id, nodes, digest: 0 })
        });
        Some(Arc::clone(item))
    }
}

/// Returns the attachments of a node. One that does not exist has none.
pub(crate) fn attachments(node: Option<&Node>) -> &[NodeAttachment] {
    node.map_or(&[][..], |node| &node.attachments)
}
