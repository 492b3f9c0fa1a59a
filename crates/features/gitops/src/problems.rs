//! Problems of stacks that follow a Git repository.

use swarm_api::object::Stored;
use swarm_api::stack::gitops::short_commit;
use swarm_api::time::UnixTime;
use swarm_api::{FollowStatus, Stack, SyncState};
use swarm_control::stack::drift::has_drifted;
use swarm_control::stack::problems::REVISION_FAILED;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;
use swarm_spec::volume_credentials::REDACTED;

const COMMIT_FAILED: Kind = Kind::new(
    "commit-failed",
    Severity::Error,
    "The latest commit of a followed stack cannot be deployed.",
);
const SYNC_FAILED: Kind = Kind::new(
    "sync-failed",
    Severity::Error,
    "A followed stack cannot be synchronized, and is being retried.",
);
const EARLIER_SYNC_FAILED: Kind = Kind::new(
    "earlier-sync-failed",
    Severity::Event,
    "A sync failed, but the stack has since changed its state.",
);
const FOLLOW_SUSPENDED: Kind = Kind::new(
    "follow-suspended",
    Severity::Note,
    "A stack does not follow its repository for now.",
);
const STACK_DRIFTED: Kind =
    Kind::new("stack-drifted", Severity::Note, "A followed stack differs from its applied commit.");

pub(crate) struct FollowedStacks;

impl Check<View> for FollowedStacks {
    fn kinds(&self) -> &'static [Kind] {
        &[COMMIT_FAILED, SYNC_FAILED, EARLIER_SYNC_FAILED, FOLLOW_SUSPENDED, STACK_DRIFTED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for stack in view.all::<Stack>() {
            let Some(status) = stack.follow.as_ref().and_then(|follow| follow.status.as_ref())
            else {
                continue;
            };
            check_errors(stack, status, report);

            if status.state() == SyncState::Suspended {
                let cause = format!("following is suspended: {}", status.suspend_reason);
                report.add(&FOLLOW_SUSPENDED, Object::of(stack), cause, "resume it when ready");
            } else if has_drifted(view, stack) {
                let cause = "differs from its applied commit";
                report.add(&STACK_DRIFTED, Object::of(stack), cause, "commit or undo the changes");
            }
        }
    }
}

/// Reports each stored error in every state, so that a change of state does not notify it again.
fn check_errors(stack: &Stack, status: &FollowStatus, report: &mut Report) {
    let state = status.state();
    let retry = format!("'swarmctl stack sync {}' retries immediately", stack.name());
    let redacted = format!("sync failed: {REDACTED}");

    if let Some(failure) = &status.failure {
        let kind = if state == SyncState::Failed { COMMIT_FAILED } else { EARLIER_SYNC_FAILED };
        let cause = format!("commit {} failed: {}", short_commit(&failure.commit), failure.message);
        let entry = report
            .add(&kind, Object::of(stack), cause, format!("push a corrected commit; {retry}"))
            .occurrence(&failure.commit)
            .redacted(&redacted);
        if failure.commit == status.applied_commit {
            entry.caused_by(&REVISION_FAILED, &stack.id);
        }
    }

    if let Some(outage) = &status.outage {
        let kind = if state == SyncState::Retrying { SYNC_FAILED } else { EARLIER_SYNC_FAILED };
        let cause = format!("sync failed: {}", outage.message);
        let remedy = format!("check the server, the ref and the credentials; {retry}");
        report.add(&kind, Object::of(stack), cause, remedy).redacted(redacted);
    }
}
