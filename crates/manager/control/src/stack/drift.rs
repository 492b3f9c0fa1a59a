//! Detects changes to a followed stack that did not come from its repository.

use swarm_api::object::Stored;
use swarm_api::{FollowStatus, Stack};
use swarm_raft_store::View;

use super::{manifest, revision};

/// Returns whether the objects of a followed stack differ from its applied commit. A manual
/// deployment records a revision, so the comparison uses the commit's revision instead of the
/// latest. If that is no longer retained, the stack has drifted.
pub fn has_drifted(view: &View, stack: &Stack) -> bool {
    let status = stack.follow.as_ref().and_then(|follow| follow.status.as_ref());
    let Some(status) = status.filter(|status| status.applied_revision > 0) else { return false };
    let Ok(applied) = revision::find(view, stack.name(), baseline(stack, status)) else {
        return true;
    };

    let current = manifest::capture(view, stack.name(), applied.file_ids());
    !manifest::has_same_specs(applied, &current)
}

/// Returns the latest revision that matches the applied commit. An update of an external secret or
/// config records a revision with the commit of its predecessor.
fn baseline(stack: &Stack, status: &FollowStatus) -> u64 {
    let applied = stack.revisions.iter().find(|r| r.number == status.applied_revision);
    let commit = applied.map_or(&status.applied_commit, |revision| &revision.commit);
    if commit.is_empty() {
        return status.applied_revision;
    }

    let successor = stack.revisions.iter().rfind(|revision| {
        let is_rollback = revision.restored != 0;
        revision.number > status.applied_revision && !is_rollback && revision.commit == *commit
    });
    successor.map_or(status.applied_revision, |revision| revision.number)
}
