//! Events of stacks that follow a Git repository. Docker has no events of this type.

use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_api::{ChangeAction, FollowStatus, Stack, SyncState};

use super::cluster::ClusterEvent;

/// Returns an event if following started or ended, the sync state changed, or a commit was applied
/// or rejected. Its action is the new state, or `unfollow`.
pub fn event(
    action: ChangeAction,
    previous: Option<&Stack>,
    stack: &Stack,
    now: i64,
) -> Option<ClusterEvent> {
    let updated_at = stack.meta.as_ref().and_then(|meta| meta.updated_at.as_ref());
    let (old, new, time) = match action {
        ChangeAction::Removed => (status(stack), None, now),
        _ => (previous.and_then(status), status(stack), updated_at.map_or(now, to_nanos)),
    };

    let is_unchanged = match (old, new) {
        (Some(old), Some(new)) => {
            old.state == new.state && old.applied_at == new.applied_at && old.failure == new.failure
        }
        (None, None) => true,
        _ => false,
    };
    if is_unchanged {
        return None;
    }

    let action = new.map_or("unfollow", |status| status.state().as_str());
    let event = ClusterEvent::new("stack", action, &stack.id, time).with("name", stack.name());
    match new.and_then(commit_of_state) {
        Some(commit) => Some(event.with("commit", commit)),
        None => Some(event),
    }
}

/// Returns the commit that is being applied, was applied or was rejected, depending on the state.
fn commit_of_state(status: &FollowStatus) -> Option<&str> {
    match status.state() {
        SyncState::Syncing => Some(&status.syncing_commit),
        SyncState::Synced => Some(&status.applied_commit),
        SyncState::Failed => Some(&status.failure.as_ref()?.commit),
        _ => None,
    }
}

fn status(stack: &Stack) -> Option<&FollowStatus> {
    stack.follow.as_ref()?.status.as_ref()
}
