//! Rejects features that a manager on an older release would drop, for example during an upgrade.
//!
//! Worker feature levels never cause a rejection. They are self-reported, so they only affect
//! scheduling.

use swarm_access::error::ApiError;
use swarm_api::feature_gate::Feature;
use swarm_api::{Node, NodeRole};
use swarm_raft_store::View;

/// Fails if a manager does not support one of `features`. That manager would drop the data, and its
/// state would diverge.
pub(crate) fn require_support(view: &View, features: &[&Feature]) -> Result<(), ApiError> {
    for feature in features {
        let mut managers = view.all::<Node>().filter(|node| node.role() == NodeRole::Manager);
        if let Some(node) = managers.find(|node| !node.supports(feature)) {
            return Err(ApiError::Conflict(format!(
                "{} requires a newer swarmd: node {}, upgrade it first",
                feature.name,
                node.describe_version()
            )));
        }
    }
    Ok(())
}
