//! Rejects features that a manager of an older release would lose, as during an upgrade.
//!
//! A worker's level never causes a rejection: workers report it themselves, so it only decides which tasks they are given.

use swarm_api::level::Feature;
use swarm_api::{Node, NodeRole};
use swarm_raft_store::View;

use crate::error::ApiError;

/// Whether all managers know the feature. One that does not would drop it, and its state would differ from then on.
pub(crate) fn is_kept(view: &View, feature: &Feature) -> bool {
    older_manager(view, feature).is_none()
}

fn older_manager<'v>(view: &'v View, feature: &Feature) -> Option<&'v Node> {
    let manages = |node: &&Node| node.role() == NodeRole::Manager;
    view.all::<Node>().filter(manages).find(|node| !node.knows(feature))
}

/// Refuses features that some manager does not know.
pub(crate) fn refuse_lost<'f>(
    view: &View,
    mut wanted: impl Iterator<Item = &'f Feature>,
) -> Result<(), ApiError> {
    let lost = wanted.find_map(|feature| Some((feature, older_manager(view, feature)?)));
    lost.map_or(Ok(()), |(feature, node)| Err(refusal(feature, node)))
}

fn refusal(feature: &Feature, node: &Node) -> ApiError {
    let text = format!("{} needs a newer swarmd: node {}", feature.name, node.release());
    ApiError::Conflict(format!("{text}, upgrade it first"))
}
