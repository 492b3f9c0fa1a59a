//! Rejects features that a manager of an older release would lose, as during an upgrade.
//!
//! A worker's level never causes a rejection: workers report it themselves, so it only decides which tasks they are given.

use swarm_api::feature_gate::Feature;
use swarm_api::{Node, NodeRole};
use swarm_raft_store::View;

use crate::error::ApiError;

/// Whether all managers know the feature. One that does not would drop it, and its state would differ from then on.
pub(crate) fn is_supported(view: &View, feature: &Feature) -> bool {
    older_manager(view, feature).is_none()
}

fn older_manager<'v>(view: &'v View, feature: &Feature) -> Option<&'v Node> {
    let is_manager = |node: &&Node| node.role() == NodeRole::Manager;
    view.all::<Node>().filter(is_manager).find(|node| !node.supports(feature))
}

/// Refuses features that some manager does not know.
pub(crate) fn require_support<'f>(
    view: &View,
    mut features: impl Iterator<Item = &'f Feature>,
) -> Result<(), ApiError> {
    let unsupported = features.find_map(|feature| Some((feature, older_manager(view, feature)?)));
    unsupported.map_or(Ok(()), |(feature, node)| Err(unsupported_error(feature, node)))
}

fn unsupported_error(feature: &Feature, node: &Node) -> ApiError {
    let message =
        format!("{} needs a newer swarmd: node {}", feature.name, node.describe_version());
    ApiError::Conflict(format!("{message}, upgrade it first"))
}
