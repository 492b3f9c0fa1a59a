//! The root CA is replaced only when every node has a certificate from the new one. Any other node
//! would be locked out of the cluster.

use swarm_api::Node;
use swarm_raft_store::View;

use super::store::StoreInvariant;

#[derive(Default)]
pub struct NodesStayTrusted {
    /// Digest of the cluster's first root CA.
    first_root: Option<String>,
}

impl StoreInvariant for NodesStayTrusted {
    fn check(&mut self, view: &View) -> Result<(), String> {
        let Some(root) = view.cluster().and_then(|cluster| cluster.root_ca.as_ref()) else {
            return Ok(());
        };
        if *self.first_root.get_or_insert_with(|| root.digest.clone()) == root.digest {
            return Ok(());
        }

        for node in view.all::<Node>() {
            let tls = node.description.as_ref().and_then(|description| description.tls.as_ref());
            if tls.is_none_or(|tls| tls.issuer != root.digest) {
                return Err(format!("nodes stay trusted: {} depends on the old root CA", node.id));
            }
        }
        Ok(())
    }
}
