//! Service dependencies. Tasks wait for the dependency conditions on initial start and before an update replaces
//! existing tasks. Restarts do not wait.

use swarm_api::object::Stored;
use swarm_api::{Dependency, DependencyCondition, RunState, Service, Task, TaskState};

use crate::reconcile::pass::Pass;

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

fn first_unmet(pass: &Pass<'_>, service: &Service) -> Option<String> {
    let dependencies = service.spec.as_ref().map_or(&[][..], |s| &s.depends_on);
    dependencies.iter().find_map(|dependency| unmet_reason(pass, dependency))
}

fn unmet_reason(pass: &Pass<'_>, dependency: &Dependency) -> Option<String> {
    let name = &dependency.service;
    let Some(stored) = pass.view.by_name::<Service>(name) else {
        return Some(format!("waiting for service {name} to be created"));
    };
    let service = pass.service(stored.id()).unwrap_or(stored);
    let tasks = || pass.tasks_of_service(&service.id).filter(|t| has_current_spec(service, t));
    match dependency.condition() {
        DependencyCondition::ServiceStarted => {
            let started =
                |t: &Task| (TaskState::Starting..=TaskState::Complete).contains(&t.state());
            (!tasks().any(started)).then(|| format!("waiting for {name} to start"))
        }
        // A task with a health check reaches `Running` only when it is healthy.
        DependencyCondition::ServiceHealthy => {
            let healthy = |t: &Task| t.state() == TaskState::Running && t.should_run();
            (!tasks().any(healthy)).then(|| format!("waiting for {name} to be healthy"))
        }
        DependencyCondition::ServiceCompleted => match service.latest_run().map(|r| r.state()) {
            Some(RunState::Complete) => None,
            Some(RunState::Failed) => {
                Some(format!("waiting for {name} to complete; its last run failed"))
            }
            None if tasks().any(|t| t.state() == TaskState::Complete) => None,
            _ => Some(format!("waiting for {name} to complete")),
        },
    }
}

/// Returns whether the task has the service's current spec version.
fn has_current_spec(service: &Service, task: &Task) -> bool {
    task.spec_version == service.spec_version
}
