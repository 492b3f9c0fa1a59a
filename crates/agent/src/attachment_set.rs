//! The guests of this node, as its networks need to know them: in which networks they are, and what resolves names for them.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::ContainerAttachment;
use swarm_dns::supervisor::Supervisor;
use tokio::sync::watch;

/// Clones share it.
#[derive(Clone, Default)]
pub struct AttachmentSet {
    /// Each with its address; `None` until it is known which containers run.
    pub(crate) entries: Arc<watch::Sender<Option<Vec<ContainerAttachment>>>>,
    /// Networks of which the guests' resolver has the names.
    pub(crate) dns_ready: Arc<watch::Sender<BTreeSet<String>>>,
    resolver: Arc<Mutex<Option<Supervisor>>>,
}

impl AttachmentSet {
    pub(crate) fn set_resolver(&self, resolver: Option<Supervisor>) {
        if resolver.is_some() {
            *self.resolver.lock() = resolver;
        }
    }

    /// What resolves names for guests, if there ever were any.
    pub(crate) fn resolver(&self) -> Option<Supervisor> {
        self.resolver.lock().clone()
    }

    /// Whether there are guests in the network.
    pub(crate) fn uses_network(&self, network_id: &str) -> bool {
        self.entries.borrow().iter().flatten().any(|attachment| attachment.network_id == network_id)
    }

    /// Notes whether the guests' resolver has the names of a network.
    pub(crate) fn set_dns_ready(&self, network_id: &str, is_ready: bool) {
        self.dns_ready.send_if_modified(|dns_ready| {
            if is_ready {
                dns_ready.insert(network_id.to_owned())
            } else {
                dns_ready.remove(network_id)
            }
        });
    }
}
