//! Decides what a task must pass to be ready.
//!
//! A task must listen only if the task that it replaces was listening, and must serve a route or a
//! published port only if that task did. As in Docker, a service can therefore publish a port that it
//! does not use. If only ports or routes change, each running task takes over from itself in the same
//! way.

use swarm_api::id::{Id, IdBuf};
use swarm_api::service::readiness::{ContainerPort, ContainerPorts, format_ports, parse_ports};
use swarm_api::{
    DeployResult, ReadinessCheck, ReadinessRequest, Service, Task, TaskSpec, TaskState, UpdateState,
};

use super::node_condition::NodeCondition;
use super::up_to_date::matches_spec;
use crate::pass::Pass;

/// Requires of the new task `id` what `old_tasks` have passed.
pub(crate) fn take_over_requirements(
    pass: &mut Pass<'_>,
    service: &Service,
    id: &Id<Task>,
    old_tasks: &[Task],
) {
    pass.edit_task(id, |task| {
        let Some(check) = &mut task.readiness else { return };
        for old in old_tasks {
            add_requirements(service, check, old);
        }
    });
}

/// Gives the tasks that an update keeps the check for the current ports and routes, and ends the
/// requirements of the running tasks that have passed it.
pub(crate) fn recheck_tasks(pass: &mut Pass<'_>, service: &Service) {
    let current = service.readiness_check();
    let mut changed: Vec<(IdBuf<Task>, ReadinessCheck)> = Vec::new();

    for task in pass.tasks_of_service(service.id()) {
        let Some(old) = &task.readiness else { continue };
        let is_outdated = task.has_outdated_check(&current)
            && task.should_run()
            && !task.is_terminal()
            && matches_spec(pass, service, task);

        if is_outdated {
            let revision = old.revision.saturating_add(1);
            let mut check = ReadinessCheck { revision, ..current.clone() };
            add_requirements(service, &mut check, task);
            changed.push((task.id().to_owned(), check));
        } else if task.is_being_rechecked() && is_recheck_over(pass, task, old) {
            changed.push((task.id().to_owned(), old.clone().without_requirements()));
        }
    }

    for (id, check) in changed {
        pass.edit_task(&id, |task| task.readiness = Some(check));
    }
}

/// Returns whether the task has passed `check`, or is on a node that an update does not wait for.
fn is_recheck_over(pass: &Pass<'_>, task: &Task, check: &ReadinessCheck) -> bool {
    let result = task.readiness_result();
    let has_passed = result.revision == check.revision
        && check.find_problem(&result, task.listening()).is_none();
    has_passed || NodeCondition::for_task(pass, task) != NodeCondition::Healthy
}

fn add_requirements(service: &Service, check: &mut ReadinessCheck, old: &Task) {
    let Some(old_check) = &old.readiness else { return };
    if is_rollback(service, old) {
        return;
    }

    let result = old.readiness_result();
    let mut answers: Vec<(&ReadinessRequest, bool)> = Vec::new();
    let (must_listen, served) = if !has_run(old) || old.is_being_rechecked() {
        // Version 2 never listened, and version 3 replaces it. Version 1 still sets the bar.
        answers.extend(old_check.requests.iter().map(|request| (request, request.required)));
        (old_check.must_listen, parse_ports(&old_check.required_ports))
    } else if old.state() == TaskState::Running {
        // The statuses of another revision belong to other requests.
        let is_current = result.revision == old_check.revision;
        for (request, status) in old_check.responses(&result) {
            answers.push((request, is_current && request.accepts(status)));
        }
        (result.listening, parse_ports(&result.steady_ports))
    } else {
        return;
    };

    check.must_listen |= must_listen && !service.has_no_ready_ports();
    for request in &mut check.requests {
        let is_required = must_answer(request, &answers);
        request.required |= is_required;
    }

    if service.ready_ports().is_none() {
        let inherited = &inherited_ports(service, &served) & &check.container_ports();
        check.required_ports = format_ports(&(&parse_ports(&check.required_ports) | &inherited));
    }
}

/// Returns the targets of the published ports that have worked with an old task, which has `served`
/// ports. After a change from `8099:80` to `8099:8080`, port 8080 must replace port 80.
fn inherited_ports(service: &Service, served: &ContainerPorts) -> ContainerPorts {
    let replaced = service.history.last().and_then(|revision| revision.spec.as_ref());
    let earlier = replaced.into_iter().chain(&service.previous_spec).flat_map(|spec| spec.ports());

    let mut ports = ContainerPorts::new();
    for old in earlier {
        if ContainerPort::target_of(old).is_none_or(|target| !served.contains(&target)) {
            continue;
        }
        for new in service.ports().iter().filter(|new| new.protocol == old.protocol) {
            if new.target == old.target || (new.published != 0 && new.published == old.published) {
                ports.extend(ContainerPort::target_of(new));
            }
        }
    }
    ports
}

/// Returns whether `request` must succeed. `answers` has the requests of the old task, and whether
/// each has succeeded. The same route decides, even on another port. For a new route, any route does.
fn must_answer(request: &ReadinessRequest, answers: &[(&ReadinessRequest, bool)]) -> bool {
    let same_target = answers.iter().find(|(old, _)| old.has_same_target(request));
    if let Some((_, is_answered)) = same_target {
        return *is_answered;
    }

    let is_new = !answers.iter().any(|(old, _)| old.has_same_url(request));
    answers.iter().any(|(old, is_answered)| *is_answered && (is_new || old.has_same_url(request)))
}

/// Returns whether the task has been reported as running, now or earlier.
pub(super) fn has_run(task: &Task) -> bool {
    task.running_since.is_some() || task.state() == TaskState::Running
}

/// Returns whether the update returns to an earlier version. A rollback of a stack is an ordinary
/// update of its services, so a template that has worked with these ports and routes counts too.
fn is_rollback(service: &Service, old: &Task) -> bool {
    if service.update_state() == UpdateState::RollbackStarted {
        return true;
    }

    // A forced restart has the same template as `old`, so it restores no earlier version.
    let Some(current) = service.task_spec().map(without_restarts) else { return false };
    if old.spec.as_deref().is_some_and(|spec| without_restarts(spec) == current) {
        return false;
    }

    let Some(spec) = &service.spec else { return false };
    service.history.iter().any(|revision| {
        let Some(earlier) = &revision.spec else { return false };
        let result = revision.outcome.as_ref().map(|outcome| outcome.result());
        result == Some(DeployResult::Succeeded)
            && earlier.task.as_ref().is_some_and(|template| without_restarts(template) == current)
            && earlier.ports() == spec.ports()
            && earlier.routes == spec.routes
    })
}

fn without_restarts(template: &TaskSpec) -> TaskSpec {
    TaskSpec { force_update: 0, ..template.clone() }
}
