//! What a service depends on: its tasks wait at their first start, and those of an update before they replace the former
//! ones, until other services have come as far as it asks. Afterwards nobody waits: a restart is no start.

use swarm_api::object::Stored;
use swarm_api::{Dependency, DependencyCondition, RunState, Service, Task, TaskState};

use crate::reconcile::pass::Pass;

/// Notes that everything that the service depends on is there, once it is.
pub(crate) fn mark_if_met(pass: &mut Pass<'_>, service: &Service) {
    if is_blocked(service) && first_unmet(pass, service).is_none() {
        let dependencies_met_version = Some(service.spec_version);
        pass.put_service(Service { dependencies_met_version, ..service.clone() });
    }
}

/// Whether the service may still have to wait.
pub(crate) fn is_blocked(service: &Service) -> bool {
    let has_dependencies = service.spec.as_ref().is_some_and(|s| !s.depends_on.is_empty());
    has_dependencies && service.dependencies_met_version != Some(service.spec_version)
}

/// The services that this one waits for, in words.
pub(crate) fn wait_reason(pass: &Pass<'_>, service: &Service) -> Option<String> {
    if is_blocked(service) { first_unmet(pass, service) } else { None }
}

fn first_unmet(pass: &Pass<'_>, service: &Service) -> Option<String> {
    let dependencies = service.spec.as_ref().map_or(&[][..], |s| &s.depends_on);
    dependencies.iter().find_map(|dependency| check(pass, dependency))
}

fn check(pass: &Pass<'_>, dependency: &Dependency) -> Option<String> {
    let name = &dependency.service;
    let Some(stored) = pass.view.by_name::<Service>(name) else {
        return Some(format!("waiting for service {name} to be made"));
    };
    let service = pass.service(stored.id()).unwrap_or(stored);
    let tasks = || pass.tasks_of_service(&service.id).filter(|t| is_current(service, t));
    match dependency.condition() {
        DependencyCondition::ServiceStarted => {
            let started =
                |t: &Task| (TaskState::Starting..=TaskState::Complete).contains(&t.state());
            (!tasks().any(started)).then(|| format!("waiting for {name} to start"))
        }
        // A task with a health check runs only once it is healthy.
        DependencyCondition::ServiceHealthy => {
            let healthy = |t: &Task| t.state() == TaskState::Running && t.should_run();
            (!tasks().any(healthy)).then(|| format!("waiting for {name} to be healthy"))
        }
        DependencyCondition::ServiceCompleted => match service.latest_run().map(|r| r.state()) {
            Some(RunState::Complete) => None,
            Some(RunState::Failed) => Some(format!("waiting for {name} to complete, which failed")),
            None if tasks().any(|t| t.state() == TaskState::Complete) => None,
            _ => Some(format!("waiting for {name} to complete")),
        },
    }
}

/// Made for the service as it is now, not for what it was before an update.
fn is_current(service: &Service, task: &Task) -> bool {
    task.spec_version == service.spec_version
}
