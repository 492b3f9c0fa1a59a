//! Problems of stacks.

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::stack::quota::Resource;
use swarm_api::time::UnixTime;
use swarm_api::{Service, Stack, StackQuotaStatus};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use super::outcome;
use crate::operator::quota;
use crate::service::causes::{FAULTS, REQUESTS_FAILING};
use crate::service::problems::{
    CRASH_LOOP, DEPLOY_FAILED, JOB_FAILED, SERVICE_DEGRADED, SERVICE_ROLLED_BACK, UPDATE_PAUSED,
    UPDATE_PENDING, remedy_for,
};
use crate::service::symptoms::{PORT_CLOSED, ROUTE_UNANSWERED};

pub const REVISION_FAILED: Kind = Kind::new(
    "revision-failed",
    Severity::Warning,
    "The latest revision of a stack has failed or was rolled back.",
);

/// Reports the stacks whose latest revision has failed.
pub struct FailedRevisions;

impl Check<View> for FailedRevisions {
    fn kinds(&self) -> &'static [Kind] {
        &[REVISION_FAILED]
    }

    fn check(&self, view: &View, now: UnixTime, report: &mut Report) {
        for stack in view.all::<Stack>() {
            check_latest_revision(view, &outcome::current(view, stack, now), report);
        }
    }
}

fn check_latest_revision(view: &View, stack: &Stack, report: &mut Report) {
    let Some(latest) = stack.revisions.last() else { return };
    if super::history::is_removed(view, stack) {
        return;
    }
    let Some(failed) = latest.outcome.as_ref().filter(|o| o.result().is_failure()) else { return };

    let summary = format!("revision {} {}", latest.number, failed.result().as_str());
    let mut next =
        format!("deploy a correction, or run 'swarmctl stack rollback {}'", stack.name());
    if stack.update_snapshots != 0 {
        next.push_str(", with --data if the revision has changed the data");
    }
    let remedy = match view.get::<Service>(Id::new(&failed.service_id)) {
        Some(service) => format!("{}; {next}", remedy_for(view, service, &failed.task_id)),
        None => next,
    };

    let mut entry = report
        .add(&REVISION_FAILED, Object::of(stack), format!("{summary}: {}", failed.reason), remedy)
        .since(failed.finished_at)
        .log_of(&failed.task_id)
        .redacted(summary);
    for kind in [
        CRASH_LOOP,
        JOB_FAILED,
        PORT_CLOSED,
        ROUTE_UNANSWERED,
        SERVICE_DEGRADED,
        UPDATE_PAUSED,
        UPDATE_PENDING,
    ] {
        entry = entry.caused_by(&kind, &failed.service_id);
    }
    // Only notifications have these events.
    for kind in [DEPLOY_FAILED, SERVICE_ROLLED_BACK] {
        entry = entry.caused_by(&kind, &failed.service_id);
    }

    // Tasks that fail their requests keep running, so their problems explain the revision.
    let service = view.get::<Service>(Id::new(&failed.service_id));
    if service.is_some_and(|service| service.request_failure().is_some()) {
        for kind in FAULTS.iter().chain([&REQUESTS_FAILING]) {
            entry = entry.caused_by(kind, &failed.service_id);
        }
    }
}

const STACK_ROLLED_BACK: Kind = Kind::new(
    "stack-rolled-back",
    Severity::Event,
    "A stack was rolled back to an earlier revision.",
);

/// Reports each retained revision that a rollback has created.
pub struct Rollbacks;

impl Check<View> for Rollbacks {
    fn kinds(&self) -> &'static [Kind] {
        &[STACK_ROLLED_BACK]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for stack in view.all::<Stack>() {
            for revision in stack.revisions.iter().filter(|revision| revision.restored > 0) {
                let cause =
                    format!("rolled back to revision {} by {}", revision.restored, revision.author);
                let remedy = format!("run 'swarmctl stack history {}' for details", stack.name());
                report
                    .add(&STACK_ROLLED_BACK, Object::of(stack), cause, remedy)
                    .occurrence(revision.number);
            }
        }
    }
}

const QUOTA_EXCEEDED: Kind =
    Kind::new("quota-exceeded", Severity::Warning, "A stack uses more than its quota.");

/// Reports the stacks whose usage is above their quota.
pub struct Quotas;

impl Check<View> for Quotas {
    fn kinds(&self) -> &'static [Kind] {
        &[QUOTA_EXCEEDED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for status in quota::statuses(view) {
            check_quota(&status, report);
        }
    }
}

fn check_quota(quota: &StackQuotaStatus, report: &mut Report) {
    let stack = &quota.stack;
    for resource in Resource::ALL {
        if quota.usage(resource) <= quota.limit(resource) {
            continue;
        }
        let name = resource.name();
        let used = resource.format(quota.usage(resource));
        let limit = resource.format(quota.limit(resource));
        let cause =
            format!("{name} {used} exceeds its quota of {limit}: operators cannot add more");
        let remedy =
            format!("reduce it, or run 'swarmctl stack policy set --{name} LIMIT {stack}'");
        report.add(&QUOTA_EXCEEDED, Object::named("stack", stack), cause, remedy).occurrence(name);
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::StackQuota;

    use super::*;

    #[test]
    fn reports_stack_over_quota() {
        let replicas = |count| Some(StackQuota { replicas: Some(count), ..Default::default() });
        let mut report = Report::default();
        for (stack, used) in [("shop", 2), ("shop", 3)] {
            let quota =
                StackQuotaStatus { stack: stack.into(), limits: replicas(2), used: replicas(used) };
            check_quota(&quota, &mut report);
        }
        assert_eq!(report.problems.len(), 1);
        assert!(report.problems[0].cause.starts_with("replicas 3 exceeds its quota of 2"));
    }
}
