//! The assignment data that all nodes share, and the selection of one node's part of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Assignment, Network, Node, Service};
use swarm_raft_store::View;

use crate::assignments::endpoint::EndpointCache;
use crate::assignments::network_nodes::NetworkNodes;
use crate::assignments::peer_list::PeerList;
use crate::assignments::shared_item::SharedItem;
use crate::assignments::{AssignmentKey, Scope, assignments_in_scope, node_networks};

/// Assignment data shared by all nodes.
#[derive(Debug, Default)]
pub(crate) struct AssignmentCache {
    pub(crate) peers: PeerList,
    endpoints: EndpointCache,
    network_nodes: NetworkNodes,
}

/// The assignments that a node should have within a [`Scope`], except for its peers.
#[derive(Debug, Default)]
pub(crate) struct Desired {
    /// The assignments that are computed for each node.
    pub(crate) own: BTreeMap<AssignmentKey, Assignment>,
    pub(crate) shared: BTreeMap<AssignmentKey, Arc<SharedItem>>,
}

impl Desired {
    /// Returns copies of all assignments.
    pub(crate) fn into_assignments(mut self) -> BTreeMap<AssignmentKey, Assignment> {
        for (key, shared) in self.shared {
            self.own.insert(key, Assignment { item: Some(shared.item().clone()) });
        }
        self.own
    }
}

impl AssignmentCache {
    /// Advances to `view`. The cost is proportional to the number of changes.
    pub(crate) fn advance(&mut self, view: &View) {
        self.peers.advance(view);
        self.endpoints.advance(view);
        self.network_nodes.advance(view);
    }

    /// Advances to `view`, and returns the node's assignments within `scope`, except for those of
    /// the HTTP proxy.
    pub(crate) fn desired(&mut self, view: &View, node_id: &Id<Node>, scope: &Scope) -> Desired {
        self.advance(view);
        let Some(node) = view.get::<Node>(node_id) else { return Desired::default() };

        let mut desired =
            Desired { own: assignments_in_scope(view, node, scope), ..Desired::default() };
        if !scope.covers_shared_items() {
            return desired;
        }

        // The lists accompany every endpoint, so that no backend arrives before its node's address.
        let networks = node_networks(view, node);
        for id in &networks {
            if let Some(nodes) = self.network_nodes.get(id) {
                desired.shared.insert(AssignmentKey::NetworkNodes(id.clone()), nodes);
            }
        }

        if scope.all {
            for id in self.endpoint_owners(view) {
                self.add_endpoints(&id, &networks, &mut desired);
            }
        } else {
            for id in &scope.services {
                self.add_endpoints(id, &networks, &mut desired);
            }
        }
        desired
    }

    /// Returns the IDs of all services that can have endpoints. Removed services keep theirs while
    /// their tasks run, and the attached containers of a node are published like a service.
    fn endpoint_owners(&mut self, view: &View) -> Vec<IdBuf<Service>> {
        let mut ids = self.endpoints.removed_services();
        ids.extend(view.all::<Service>().map(|service| service.id().to_owned()));
        ids.extend(self.endpoints.nodes_with_containers());
        ids
    }

    fn add_endpoints(
        &mut self,
        service_id: &Id<Service>,
        networks: &BTreeSet<IdBuf<Network>>,
        desired: &mut Desired,
    ) {
        for (network_id, endpoint) in self.endpoints.get(service_id) {
            if networks.contains(network_id) {
                let key = AssignmentKey::Endpoint(service_id.to_owned(), network_id.clone());
                desired.shared.insert(key, Arc::clone(endpoint));
            }
        }
    }
}
