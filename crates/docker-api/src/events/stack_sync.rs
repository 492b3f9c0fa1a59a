//! Events of stacks that follow a Git repository. Docker has no events of this type.

use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_api::{ChangeAction, FollowStatus, Stack, SyncState};

use super::{Event, Scope};

/// Returns an event if following started or ended, the sync state changed, or a commit was applied or rejected. Its action
/// is the new state, or `unfollow`.
pub fn event(
    action: ChangeAction,
    previous: Option<&Stack>,
    stack: &Stack,
    now: i64,
) -> Option<Event> {
    let updated_at = stack.meta.as_ref().and_then(|meta| meta.updated_at.as_ref());
    let (old, new, time) = match action {
        ChangeAction::Removed => (status(stack), None, now),
        _ => (previous.and_then(status), status(stack), updated_at.map_or(now, to_nanos)),
    };
    let summary = |s: &FollowStatus| (s.state, s.applied_at, s.failure.clone());
    if old.map(summary) == new.map(summary) {
        return None;
    }
    let action = new.map_or("unfollow", |status| status.state().as_str());
    let event =
        Event::new("stack", action, &stack.id, Scope::Swarm, time).with("name", stack.name());
    let commit = new.and_then(|status| match status.state() {
        SyncState::Syncing => Some(status.syncing_commit.as_str()),
        SyncState::Synced => Some(status.applied_commit.as_str()),
        SyncState::Failed => status.failure.as_ref().map(|failure| failure.commit.as_str()),
        _ => None,
    });
    Some(match commit {
        Some(commit) => event.with("commit", commit),
        None => event,
    })
}

fn status(stack: &Stack) -> Option<&FollowStatus> {
    stack.follow.as_ref()?.status.as_ref()
}
