//! Derives the current incidents from a store view. An incident keeps its fingerprint for as long as it lasts, and a
//! recurrence has a new one or follows a period without the incident.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use swarm_api::object::Stored;
use swarm_api::rollout_status::State;
use swarm_api::stack::NAMESPACE_LABEL;
use swarm_api::*;
use swarm_raft_store::{Change, View};

use super::status::service_status;

/// Maximum number of concurrent incidents. Each takes 8 bytes in every target.
const MAX_INCIDENTS: usize = 10_000;
/// Maximum length of a message in bytes.
const MAX_MESSAGE_LEN: usize = 1_000;
/// Number of consecutive failures in one slot after which a deployment counts as failed.
const CRASH_LOOP_FAILURES: u32 = 3;

/// Notifications without an ID and time, by fingerprint.
pub type Incidents = BTreeMap<u64, Notification>;

/// Returns the current incidents. Takes time linear in the number of tasks.
pub fn find(view: &View, now: i64) -> Incidents {
    let mut found = Collector::default();
    for node in view.all::<Node>().filter(|node| node.is_down()) {
        let reason = node.status.as_ref().map_or("", |status| &status.message);
        let message = format!("the node is down: {reason}");
        found.add_named(EventType::NodeDown, node, node.trusted_name(), "", message);
    }
    let targets =
        view.cluster().into_iter().flat_map(|c| c.backup_targets.iter().map(move |t| (c, t)));
    for (cluster, target) in targets.filter(|(_, target)| !target.snapshot_error.is_empty()) {
        let (name, error) = (&target.name, &target.snapshot_error);
        let message = format!("failed to upload a snapshot to backup target {name}: {error}");
        found.add(EventType::BackupFailed, cluster, name, message);
    }
    view.all::<Volume>().for_each(|volume| found.add_volume(volume));
    view.all::<Stack>().for_each(|stack| found.add_stack(stack));
    view.all::<Service>().for_each(|service| found.add_service(view, service));
    for certificate in view.all::<Certificate>() {
        let problem = crate::certificate::problem(certificate, now);
        if let Some(problem) = problem.filter(|problem| !problem.is_transient) {
            found.add(EventType::CertificateFailed, certificate, problem.key, problem.message);
        }
    }
    found.0
}

/// Returns whether a change can start or end an incident.
pub fn is_relevant(change: &Change) -> bool {
    if let Some(task) = change.object::<Task>() {
        task.has_failed() || task.consecutive_failures >= CRASH_LOOP_FAILURES
    } else if let Some(node) = change.object::<Node>() {
        node.is_down() || change.old().is_some_and(Node::is_down)
    } else {
        change.object::<AuditBatch>().is_none()
    }
}

#[derive(Default)]
struct Collector(Incidents);

impl Collector {
    /// Adds an incident. `occurrence` distinguishes it from other incidents of the same type and object.
    fn add<T: Stored>(&mut self, event: EventType, object: &T, occurrence: &str, message: String) {
        self.add_named(event, object, object.name(), occurrence, message);
    }

    fn add_named<T: Stored>(
        &mut self,
        event: EventType,
        object: &T,
        name: &str,
        occurrence: &str,
        mut message: String,
    ) {
        if self.0.len() >= MAX_INCIDENTS {
            return;
        }
        let key = format!("{}/{}/{occurrence}", event.name(), object.id());
        let hash = digest(&SHA256, key.as_bytes());
        let fingerprint = hash.as_ref().iter().take(8).fold(0, |sum, b| sum << 8 | u64::from(*b));
        sanitize::truncate_middle(&mut message, MAX_MESSAGE_LEN);
        let stack = object.labels().and_then(|labels| labels.get(NAMESPACE_LABEL));
        let notification = Notification {
            event: event.into(),
            kind: T::NOUN.into(),
            name: name.into(),
            stack: stack.cloned().unwrap_or_default(),
            message: sanitize::escape_single_line(&message).into_owned(),
            ..Notification::default()
        };
        self.0.insert(fingerprint, notification);
    }

    fn add_volume(&mut self, volume: &Volume) {
        let Some(status) = &volume.backup else { return };
        for (kind, error) in [
            (VolumeOperationKind::Backup, &status.error),
            (VolumeOperationKind::Verify, &status.verify_error),
        ] {
            if !error.is_empty() {
                let last = volume.history.iter().rfind(|operation| operation.kind() == kind);
                let occurrence = format!("{}/{}", kind.noun(), last.map_or("", |last| &last.id));
                let message = format!("the {} failed: {error}", kind.noun());
                self.add(EventType::BackupFailed, volume, &occurrence, message);
            }
        }
    }

    fn add_stack(&mut self, stack: &Stack) {
        if let Some(status) = stack.follow.as_ref().and_then(|follow| follow.status.as_ref()) {
            if let Some(SyncError { commit, message, .. }) = &status.failure {
                let message = format!("failed to deploy commit {commit:.12}: {message}");
                self.add(EventType::DeployFailed, stack, commit, message);
            }
            if let Some(outage) = &status.outage {
                let message = format!("failed to sync, retrying: {}", outage.message);
                self.add(EventType::DeployFailed, stack, "", message);
            }
        }
        for revision in stack.revisions.iter().filter(|revision| revision.restored > 0) {
            let message =
                format!("rolled back to revision {} by {}", revision.restored, revision.author);
            self.add(EventType::Rollback, stack, &revision.number.to_string(), message);
        }
    }

    fn add_service(&mut self, view: &View, service: &Service) {
        if let Some((message, _)) = super::service::auto_update::failure(service) {
            self.add(EventType::AutoUpdateFailed, service, "", message);
        }
        for alert in service.critical_vulnerabilities.iter().flat_map(|known| &known.alerts) {
            let occurrence = alert.sequence.to_string();
            self.add(EventType::CriticalVulnerability, service, &occurrence, alert.summary());
        }
        if let Some(jobs) = &service.job_status {
            for run in jobs.runs.iter().filter(|run| run.state() == RunState::Failed) {
                let message = format!("run {} failed: {}", run.iteration, run.message);
                self.add(EventType::JobFailed, service, &run.iteration.to_string(), message);
            }
            return;
        }
        use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};
        if let Some(status) = &service.update_status
            && matches!(status.state(), RollbackStarted | RollbackPaused | RollbackCompleted)
        {
            let occurrence = status.started_index.to_string();
            self.add(EventType::Rollback, service, &occurrence, status.reason.clone());
        }
        if let Some(message) = deploy_failure(view, service) {
            self.add(EventType::DeployFailed, service, &service.spec_version.to_string(), message);
        }
    }
}

/// Returns the reason why the current spec of a service will not converge without intervention.
fn deploy_failure(view: &View, service: &Service) -> Option<String> {
    let tasks = || view.tasks_by_service(&service.id).filter(|task| service.is_current_task(task));
    let last_failure = tasks().filter(|task| task.has_failed()).max_by_key(|task| task.version());
    if last_failure.is_none() && !service.is_update_paused() {
        return None;
    }
    let cause = last_failure.map(Task::describe_failure).unwrap_or_default();
    let rollout = service_status(view, service).rollout?;
    match rollout.state() {
        State::Paused if !cause.is_empty() => Some(format!("{}: {cause}", rollout.reason)),
        State::Paused | State::Failed => Some(rollout.reason),
        _ => tasks()
            .any(|task| task.consecutive_failures >= CRASH_LOOP_FAILURES)
            .then(|| format!("tasks keep failing: {cause}")),
    }
}
