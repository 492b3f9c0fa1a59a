//! Rejects features that a manager on an older release would drop, for example during an upgrade.
//!
//! Worker feature levels never cause a rejection. They are self-reported, so they only affect scheduling.

use swarm_api::feature_gate::Feature;
use swarm_api::{Node, NodeRole};
use swarm_raft_store::View;

use crate::error::ApiError;

/// Returns whether all managers support `feature`. A manager without support would drop the data, and its state would diverge.
pub(crate) fn is_supported(view: &View, feature: &Feature) -> bool {
    manager_without_support(view, feature).is_none()
}

fn manager_without_support<'v>(view: &'v View, feature: &Feature) -> Option<&'v Node> {
    let is_manager = |node: &&Node| node.role() == NodeRole::Manager;
    view.all::<Node>().filter(is_manager).find(|node| !node.supports(feature))
}

/// Fails if any manager does not support one of `features`.
pub(crate) fn require_support<'f>(
    view: &View,
    mut features: impl Iterator<Item = &'f Feature>,
) -> Result<(), ApiError> {
    let unsupported =
        features.find_map(|feature| Some((feature, manager_without_support(view, feature)?)));
    unsupported.map_or(Ok(()), |(feature, node)| Err(unsupported_error(feature, node)))
}

/// Returns the error for a node that does not support `feature`.
pub(crate) fn unsupported_error(feature: &Feature, node: &Node) -> ApiError {
    let message =
        format!("{} requires a newer swarmd: node {}", feature.name, node.describe_version());
    ApiError::Conflict(format!("{message}, upgrade it first"))
}
