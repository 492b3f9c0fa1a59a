//! State transitions of a stack that follows a Git repository. This module performs no I/O.
//!
//! Users and webhooks request syncs, and the stack's controller performs them and reports back:
//!
//! | Transition              | New state                                           |
//! |-------------------------|-----------------------------------------------------|
//! | `Restart`               | `Pending`                                           |
//! | `Redeploy`, `Poll`      | unchanged                                           |
//! | `Suspend`, `Hold`       | `Suspended`                                         |
//! | `Applied`               | `Synced`                                            |
//! | `Reported(Started)`     | `Syncing`                                           |
//! | `Reported(Rejected)`    | `Failed`                                            |
//! | `Reported(Interrupted)` | `Retrying`                                          |
//! | `Reported(Unchanged)`   | `Failed` if that commit was rejected, else `Synced` |
//!
//! A sync carries the *sync ID* that the stack had when it started, and is rejected if that ID has
//! been replaced since. A transition *invalidates* running syncs by replacing the ID.

use swarm_api::text::sanitize;
use swarm_api::time::UnixTime;
use swarm_rpc::prelude::*;

/// Limits of the messages in a status. Their text comes from the repository.
const MAX_ERROR_BYTES: usize = 4 << 10;
const MAX_WARNING_BYTES: usize = 400;
const MAX_WARNINGS: usize = 20;

/// A change to the state of a followed stack.
#[derive(Clone, Copy)]
pub enum Transition<'a> {
    /// The spec was set, or following was resumed.
    Restart,
    /// A user requested a sync.
    Redeploy,
    /// A webhook requested a poll. A running sync remains valid, and the poll follows it.
    Poll,
    /// Following was suspended for this reason.
    Suspend(&'a str),
    /// Like `Suspend`, but only an admin can resume.
    Hold(FollowHold, &'a str),
    /// The attempt's commit was applied, and matches this revision.
    Applied(&'a SyncAttempt, u64),
    /// The controller reported an outcome and its error.
    Reported(&'a SyncAttempt, SyncOutcome, &'a str),
}

/// Applies `transition`. If it invalidates running syncs, `new_id` becomes the sync ID.
pub fn advance(follow: &mut StackFollow, transition: Transition<'_>, new_id: &str, now: UnixTime) {
    let requests_sync =
        matches!(transition, Transition::Restart | Transition::Redeploy | Transition::Poll);
    let invalidates_syncs = match transition {
        Transition::Restart
        | Transition::Redeploy
        | Transition::Suspend(_)
        | Transition::Hold(..)
        | Transition::Applied(..) => true,
        // These outcomes conclude a sync without a deployment. A previous leader may still be
        // deploying an older commit, which must not be applied after this result.
        Transition::Reported(_, SyncOutcome::Rejected | SyncOutcome::Unchanged, _) => true,
        Transition::Poll | Transition::Reported(..) => false,
    };

    if requests_sync {
        follow.requests += 1;
    }
    if invalidates_syncs {
        new_id.clone_into(&mut follow.sync_id);
        // `redeploy` makes the next sync deploy its commit even if that was already applied or
        // rejected. `Restart` and `Redeploy` set it, and the other invalidating transitions clear
        // it.
        follow.redeploy = requests_sync;
    }

    match transition {
        Transition::Restart => follow.set_hold(FollowHold::None),
        Transition::Hold(hold, _) => follow.set_hold(hold),
        // The end of a recovery must not undo a later suspension.
        Transition::Suspend(_) if follow.hold() != FollowHold::None => {
            follow.set_hold(FollowHold::Admin);
        }
        _ => {}
    }

    let status = follow.status.get_or_insert_default();
    let Some(state) = record(status, transition, now) else { return };
    if state != status.state() || status.changed_at.is_none() {
        status.set_state(state);
        status.changed_at = Some(now.into());
    }

    // Clear the details that belong to other states.
    if state != SyncState::Syncing {
        status.syncing_commit.clear();
    }
    if state != SyncState::Retrying {
        status.outage = None;
    }
    if state != SyncState::Suspended {
        status.suspend_reason.clear();
    }
}

/// Stores the details of `transition` and returns the new state, or `None` if the status is not
/// affected.
fn record(
    status: &mut FollowStatus,
    transition: Transition<'_>,
    now: UnixTime,
) -> Option<SyncState> {
    Some(match transition {
        Transition::Redeploy | Transition::Poll => return None,
        Transition::Restart => {
            status.failure = None;
            SyncState::Pending
        }
        Transition::Suspend(reason) | Transition::Hold(_, reason) => {
            reason.clone_into(&mut status.suspend_reason);
            SyncState::Suspended
        }
        Transition::Applied(attempt, revision) => {
            status.completed_requests = status.completed_requests.max(attempt.requests);
            status.applied_commit.clone_from(&attempt.commit);
            status.applied_at = Some(now.into());
            status.applied_revision = revision;
            let warnings = attempt.warnings.iter().take(MAX_WARNINGS);
            status.warnings =
                warnings.map(|text| escape_and_truncate(text, MAX_WARNING_BYTES)).collect();
            status.failure = None;
            SyncState::Synced
        }
        Transition::Reported(attempt, outcome, error) => {
            let error = SyncError {
                commit: attempt.commit.clone(),
                message: escape_and_truncate(error, MAX_ERROR_BYTES),
                occurred_at: Some(now.into()),
                missing_permissions: attempt.missing_permissions.clone(),
            };
            if outcome != SyncOutcome::Started {
                status.completed_requests = status.completed_requests.max(attempt.requests);
            }
            record_outcome(status, outcome, error)
        }
    })
}

/// Stores the details of a reported outcome and returns the new state. `report` has the commit, and
/// a message if the outcome is a failure.
fn record_outcome(status: &mut FollowStatus, outcome: SyncOutcome, report: SyncError) -> SyncState {
    match outcome {
        SyncOutcome::Started => {
            status.syncing_commit = report.commit;
            SyncState::Syncing
        }
        SyncOutcome::Rejected => {
            status.failure = Some(report);
            SyncState::Failed
        }
        SyncOutcome::Interrupted => {
            status.outage = Some(report);
            SyncState::Retrying
        }
        SyncOutcome::Unchanged => {
            // A failure is forgotten once the repository has returned to the applied commit.
            status.failure.take_if(|failure| failure.commit != report.commit);
            if status.failure.is_some() { SyncState::Failed } else { SyncState::Synced }
        }
    }
}

/// Records that the revision of the applied commit has changed from `previous` to `outcome`. A
/// commit whose revision fails is treated like a rejected one, so it is not deployed again.
pub fn record_deployment(
    status: &mut FollowStatus,
    previous: DeployResult,
    outcome: &DeployOutcome,
    now: UnixTime,
) {
    // The error of a later commit is more relevant.
    if status.failure.as_ref().is_some_and(|failure| failure.commit != status.applied_commit) {
        return;
    }

    let (from, to) = if outcome.result().is_failure() {
        let message = match outcome.result() {
            DeployResult::RolledBack => format!("rolled back: {}", outcome.reason),
            _ => outcome.reason.clone(),
        };
        status.failure = Some(SyncError {
            commit: status.applied_commit.clone(),
            message: escape_and_truncate(&message, MAX_ERROR_BYTES),
            occurred_at: outcome.finished_at,
            missing_permissions: Vec::new(),
        });
        (SyncState::Synced, SyncState::Failed)
    } else if previous.is_failure() {
        status.failure = None;
        (SyncState::Failed, SyncState::Synced)
    } else {
        return;
    };

    // Other states describe a later sync, whose end takes the failure into account.
    if status.state() == from {
        status.set_state(to);
        status.changed_at = Some(now.into());
    }
}

fn escape_and_truncate(text: &str, max_bytes: usize) -> String {
    let mut text = sanitize::escape_control(text).into_owned();
    sanitize::truncate_middle(&mut text, max_bytes);
    text
}
