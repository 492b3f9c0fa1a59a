//! The container attachments on this node, shared with the networking code so that it keeps the
//! attached networks up.

use std::sync::Arc;

use swarm_api::id::Id;
use swarm_api::{ContainerAttachment, Network};
use tokio::sync::watch;

/// Set of container attachments on this node. Clones share the same state.
#[derive(Clone, Default)]
pub struct AttachmentSet {
    /// Attachments with their addresses. `None` until the running containers have been restored.
    pub(crate) entries: Arc<watch::Sender<Option<Vec<ContainerAttachment>>>>,
}

impl AttachmentSet {
    /// Returns whether any container is attached to the network.
    pub(crate) fn uses_network(&self, network_id: &Id<Network>) -> bool {
        self.entries
            .borrow()
            .iter()
            .flatten()
            .any(|attachment| attachment.network_id() == network_id)
    }
}
