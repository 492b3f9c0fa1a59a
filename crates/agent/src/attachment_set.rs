//! The container attachments on this node, shared with the networking code so that it keeps the attached networks up and
//! their DNS records current.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::ContainerAttachment;
use swarm_dns::supervisor::Supervisor;
use tokio::sync::watch;

/// Set of container attachments on this node. Clones share the same state.
#[derive(Clone, Default)]
pub struct AttachmentSet {
    /// Attachments with their addresses. `None` until the running containers have been restored.
    pub(crate) entries: Arc<watch::Sender<Option<Vec<ContainerAttachment>>>>,
    /// IDs of the networks with records loaded in the DNS server for attached containers.
    pub(crate) dns_ready_networks: Arc<watch::Sender<BTreeSet<String>>>,
    resolver: Arc<Mutex<Option<Supervisor>>>,
}

impl AttachmentSet {
    /// Stores the DNS server for attached containers. Passing `None` keeps the current one.
    pub(crate) fn set_resolver(&self, resolver: Option<Supervisor>) {
        if resolver.is_some() {
            *self.resolver.lock() = resolver;
        }
    }

    /// Returns the DNS server for attached containers, if a container has ever been attached.
    pub(crate) fn resolver(&self) -> Option<Supervisor> {
        self.resolver.lock().clone()
    }

    /// Returns whether any container is attached to the network.
    pub(crate) fn uses_network(&self, network_id: &str) -> bool {
        self.entries.borrow().iter().flatten().any(|attachment| attachment.network_id == network_id)
    }

    /// Records whether the attached containers' DNS server has the network's records.
    pub(crate) fn set_dns_ready(&self, network_id: &str, is_ready: bool) {
        self.dns_ready_networks.send_if_modified(|dns_ready| {
            if is_ready {
                dns_ready.insert(network_id.to_owned())
            } else {
                dns_ready.remove(network_id)
            }
        });
    }
}
