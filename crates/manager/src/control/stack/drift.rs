//! Detects changes to a followed stack that did not come from its repository.

use swarm_api::Stack;
use swarm_api::object::Stored;
use swarm_raft_store::View;

use super::{manifest, revision};

/// Returns whether the objects of a followed stack differ from its applied commit. A manual deployment records a revision,
/// so the comparison uses the commit's revision instead of the latest. If that is no longer retained, the stack has drifted.
pub fn has_drifted(view: &View, stack: &Stack) -> bool {
    let status = stack.follow.as_ref().and_then(|follow| follow.status.as_ref());
    let Some(status) = status.filter(|status| status.applied_revision > 0) else { return false };
    let Ok(applied) = revision::find(view, stack.name(), status.applied_revision) else {
        return true;
    };
    !manifest::has_same_specs(applied, &manifest::capture(view, stack.name(), applied.file_ids()))
}
