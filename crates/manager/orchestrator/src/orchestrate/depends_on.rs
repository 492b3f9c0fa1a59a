//! Service dependencies. Tasks wait for the dependency conditions on initial start and before an
//! update replaces existing tasks. Restarts do not wait.
//!
//! An *ordering-only* dependency is awaited for a limited time, after which the tasks start anyway.
//! Other dependencies are awaited indefinitely.

use std::collections::BTreeSet;

use swarm_api::service::defaults;
use swarm_api::service_spec::Mode;
use swarm_api::time::UnixTime;
use swarm_api::{Dependency, DependencyCondition, RunState, Service, Task, TaskState};

use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::node_condition::is_node_lost;
use crate::slot::up_to_date::matches_spec;

/// Records that the service's dependencies are met, if they are.
pub(crate) fn mark_if_met(pass: &mut Pass<'_>, service: &Service) {
    if is_blocked(service) && first_unmet(pass, service).is_none() {
        let dependencies_met_version = Some(service.spec_version);
        pass.put_service(Service { dependencies_met_version, ..service.clone() });
    }
}

/// Returns whether the current spec version has dependencies that have not been marked as met.
pub(crate) fn is_blocked(service: &Service) -> bool {
    let has_dependencies = service.spec.as_ref().is_some_and(|s| !s.depends_on.is_empty());
    has_dependencies && service.dependencies_met_version != Some(service.spec_version)
}

/// Returns a status message for the first unmet dependency, if any.
pub(crate) fn wait_reason(pass: &Pass<'_>, service: &Service) -> Option<String> {
    if is_blocked(service) { first_unmet(pass, service) } else { None }
}

/// The earlier spec versions of a blocked service whose tasks may start. A version that was replaced
/// while it waited is not among them, because its migration may have failed.
pub(crate) struct ReleasedVersions {
    met: Option<u64>,
    /// The versions that have had a task on a node, which includes those without dependencies.
    placed: BTreeSet<u64>,
}

impl ReleasedVersions {
    pub(crate) fn new(pass: &Pass<'_>, service: &Service) -> Self {
        let earlier = pass.tasks_of_service(service.id()).filter(|t| !has_current_spec(service, t));
        let placed = earlier.filter(|t| t.node_id().is_some() && t.state() > TaskState::Pending);
        Self {
            met: service.dependencies_met_version,
            placed: placed.map(|task| task.spec_version).collect(),
        }
    }

    pub(crate) fn contains(&self, version: u64) -> bool {
        self.met == Some(version) || self.placed.contains(&version)
    }
}

/// Requests a pass at the time when the service stops waiting for the dependencies that only order
/// its startup.
pub(crate) fn request_wakeup(pass: &Pass<'_>, service: &Service, wakeup: &mut WakeupTime) {
    if let Some(deadline) = ordering_deadline(pass, service).filter(|time| *time > pass.now) {
        wakeup.request_at(deadline);
    }
}

/// Returns the time at which the service stops waiting for its ordering-only dependencies. The wait
/// begins with the update or with the first task of the current spec. Both times are stored, so a
/// new leader continues the wait.
fn ordering_deadline(pass: &Pass<'_>, service: &Service) -> Option<UnixTime> {
    if !is_blocked(service) || !dependencies(service).iter().any(|d| d.ordering_only) {
        return None;
    }

    let update_start = match &service.update_status {
        Some(status) if service.is_updating() => status.started_at.as_ref().map(UnixTime::from),
        _ => None,
    };
    let tasks = pass.tasks_of_service(service.id()).filter(|t| has_current_spec(service, t));
    let start = tasks.map(|task| pass.created_at(task)).chain(update_start).min()?;
    Some(start + defaults::DEPENDENCY_WAIT)
}

fn dependencies(service: &Service) -> &[Dependency] {
    service.spec.as_ref().map_or(&[], |spec| &spec.depends_on)
}

/// Returns the status message for the first dependency that the service must still wait for.
fn first_unmet(pass: &Pass<'_>, service: &Service) -> Option<String> {
    let has_timed_out = ordering_deadline(pass, service).is_some_and(|time| time <= pass.now);
    for dependency in dependencies(service) {
        if dependency.ordering_only && has_timed_out {
            continue;
        }
        if let Some(reason) = unmet_reason(pass, dependency) {
            return Some(reason);
        }
    }
    None
}

/// Returns the status message of a task that waits for `dependency`, or `None` if it is met.
fn unmet_reason(pass: &Pass<'_>, dependency: &Dependency) -> Option<String> {
    let name = &dependency.service;
    let Some(stored) = pass.view.by_name::<Service>(name) else {
        return Some(format!("waiting for service {name} to be created"));
    };
    let service = pass.service(stored.id()).unwrap_or(stored);

    if dependency.ordering_only && !is_expected_to_start(service) {
        return None;
    }
    // A sleeping service is available: it starts when its route receives a request.
    if service.is_sleeping() && dependency.condition() != DependencyCondition::ServiceCompleted {
        return None;
    }
    // Until the promotion, the name of the service resolves only to the stable version.
    if service.canary.is_some() {
        return Some(format!("waiting for the canary release of {name}"));
    }
    if dependency.restart && has_outdated_tasks(pass, service) {
        return Some(format!("waiting for {name} to be updated"));
    }

    let mut tasks = pass.tasks_of_service(service.id()).filter(|t| has_current_spec(service, t));
    match dependency.condition() {
        DependencyCondition::ServiceStarted if tasks.any(has_started) => None,
        DependencyCondition::ServiceStarted => Some(format!("waiting for {name} to start")),
        DependencyCondition::ServiceHealthy if tasks.any(is_healthy) => None,
        DependencyCondition::ServiceHealthy => Some(format!("waiting for {name} to be healthy")),
        DependencyCondition::ServiceCompleted => match service.latest_run().map(|r| r.state()) {
            Some(RunState::Complete) => None,
            Some(RunState::Failed) => {
                Some(format!("waiting for {name} to complete; its last run failed"))
            }
            None if tasks.any(|task| task.state() == TaskState::Complete) => None,
            _ => Some(format!("waiting for {name} to complete")),
        },
    }
}

/// Returns whether the task has started and finished its post-start hooks.
fn has_started(task: &Task) -> bool {
    (TaskState::Starting..=TaskState::Complete).contains(&task.state())
        && task.status.as_ref().is_none_or(|status| !status.post_start_pending)
}

/// A task with a health check reaches `Running` only when it is healthy.
fn is_healthy(task: &Task) -> bool {
    task.state() == TaskState::Running && task.should_run()
}

/// Returns whether an update is still going to replace tasks of the service. A dependent that
/// started now could connect to a task that is about to stop.
fn has_outdated_tasks(pass: &Pass<'_>, service: &Service) -> bool {
    if service.is_job() || service.is_update_paused() {
        return false;
    }

    pass.tasks_of_service(service.id()).any(|task| {
        task.should_run() && !is_node_lost(pass, task) && !matches_spec(pass, service, task)
    })
}

/// Returns whether the service starts a task without being scaled up or triggered by its schedule.
fn is_expected_to_start(service: &Service) -> bool {
    let mode = service.spec.as_ref().and_then(|spec| spec.mode);
    let is_scaled_to_zero = matches!(mode, Some(Mode::Replicated(mode)) if mode.replicas == 0);
    !is_scaled_to_zero && service.schedule().is_none()
}

/// Returns whether the task has the service's current spec version.
fn has_current_spec(service: &Service, task: &Task) -> bool {
    task.spec_version == service.spec_version
}
