//! Decides what a poll does with the commit that it found. Pure.

use swarm_api::text::sanitize;
use swarm_api::{StackFollow, SyncState};

/// The step after resolving the ref.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Deploy the commit.
    Deploy,
    /// Record that the commit is known, because a request is open or the status is outdated.
    Confirm,
    /// Write nothing.
    Nothing,
}

/// Returns the step for `commit`. Commits are compared for equality only, so a force push is like
/// any other push.
pub fn next_step(follow: &StackFollow, commit: &str) -> Step {
    if follow.redeploy {
        return Step::Deploy;
    }
    let Some(status) = &follow.status else { return Step::Deploy };

    let expected = if status.failure.as_ref().is_some_and(|failure| failure.commit == commit) {
        SyncState::Failed
    } else if status.applied_commit == commit {
        SyncState::Synced
    } else {
        return Step::Deploy;
    };

    if status.state() == expected && !has_open_request(follow) {
        Step::Nothing
    } else {
        Step::Confirm
    }
}

/// Returns whether a user or webhook is waiting for a sync.
pub fn has_open_request(follow: &StackFollow) -> bool {
    follow.status.as_ref().is_none_or(|status| status.completed_requests < follow.requests)
}

/// Returns whether an attempt is more than a retry within the recorded outage.
pub fn should_report_outage(follow: &StackFollow, commit: &str) -> bool {
    let outage = follow.status.as_ref().and_then(|status| status.outage.as_ref());
    has_open_request(follow) || outage.is_none_or(|outage| outage.commit != commit)
}

/// Returns whether the recorded outage has a cause other than `error`.
pub fn has_new_cause(follow: &StackFollow, error: &str) -> bool {
    let outage = follow.status.as_ref().and_then(|status| status.outage.as_ref());
    outage.is_some_and(|outage| outage.message != sanitize::escape_control(error))
}

#[cfg(test)]
mod tests {
    use swarm_api::{FollowStatus, SyncError};

    use super::*;

    /// Returns a stack that has applied the commit `good`.
    fn follow(state: SyncState, failed: Option<&str>) -> StackFollow {
        let error = |commit: &str| SyncError { commit: commit.into(), ..SyncError::default() };
        let status = FollowStatus {
            state: state.into(),
            applied_commit: "good".into(),
            failure: failed.map(error),
            outage: (state == SyncState::Retrying).then(|| error("")),
            ..FollowStatus::default()
        };
        StackFollow { status: Some(status), ..StackFollow::default() }
    }

    #[test]
    fn deploys_each_commit_once_and_writes_only_changes() {
        for (state, failed, commit, expected) in [
            (SyncState::Synced, None, "good", Step::Nothing),
            (SyncState::Synced, None, "new", Step::Deploy),
            (SyncState::Syncing, None, "new", Step::Deploy),
            (SyncState::Syncing, None, "good", Step::Confirm),
            (SyncState::Failed, Some("bad"), "bad", Step::Nothing),
            (SyncState::Failed, Some("good"), "good", Step::Nothing),
            (SyncState::Failed, Some("bad"), "good", Step::Confirm),
            (SyncState::Retrying, Some("bad"), "bad", Step::Confirm),
        ] {
            assert_eq!(next_step(&follow(state, failed), commit), expected, "{state:?} {commit}");
        }
        let failed = || follow(SyncState::Failed, Some("bad"));
        assert_eq!(next_step(&StackFollow { requests: 1, ..failed() }, "bad"), Step::Confirm);
        assert_eq!(next_step(&StackFollow { redeploy: true, ..failed() }, "bad"), Step::Deploy);
    }

    #[test]
    fn reports_an_outage_once_per_request() {
        assert!(should_report_outage(&follow(SyncState::Synced, None), ""));
        let retrying = follow(SyncState::Retrying, None);
        assert!(!should_report_outage(&retrying, ""));
        assert!(!has_new_cause(&retrying, ""));
        assert!(has_new_cause(&retrying, "access denied"));
        assert!(should_report_outage(&StackFollow { requests: 1, ..retrying }, ""));
    }
}
