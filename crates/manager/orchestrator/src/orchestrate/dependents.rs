//! Restarts the dependents of an updated service. A *dependent* is a service that lists the updated
//! one in `depends_on` and has set the `restart` option of that entry.
//!
//! A restart is a forced update, so it waits for the dependencies and follows the update policy
//! like any other update. All direct and indirect dependents are updated in one pass. Each is
//! recorded as having restarted its own dependents already, so a cycle of dependencies cannot cause
//! endless restarts.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{RunState, Service, TaskState, UpdateState};

use crate::job;
use crate::pass::Pass;
use crate::slot::up_to_date::matches_spec;

/// Restarts the dependents of the service once per spec version, when that version starts to
/// replace the service's tasks.
pub(crate) fn restart_if_replaced(pass: &mut Pass<'_>, service_id: &Id<Service>) {
    let Some(service) = pass.service(service_id) else { return };
    let version = Some(service.spec_version);
    if service.dependents_restarted_version == version || !is_replacing_tasks(pass, service) {
        return;
    }

    let service = Service { dependents_restarted_version: version, ..service.clone() };
    let restarted: Vec<Service> = find_dependents(pass, &service)
        .into_iter()
        .filter(|dependent| has_started_current_spec(pass, dependent))
        .map(|dependent| force_update(dependent.clone(), service.spec_name(), pass.now))
        .collect();

    for dependent in restarted {
        pass.put_service(dependent);
    }
    pass.put_service(service);
}

/// Returns whether the service is in an update that only restarts it for a dependency.
pub(crate) fn is_dependency_restart(service: &Service) -> bool {
    service.dependency_restart_version == Some(service.spec_version)
}

/// Returns whether a task of the current update has been allowed to start. An update that fails
/// earlier, such as on a missing image, leaves the old tasks running and restarts nothing.
fn is_replacing_tasks(pass: &Pass<'_>, service: &Service) -> bool {
    if service.is_job() {
        // A job has no rolling update. Its equivalent is a repeated run with a changed spec. The
        // first run replaces nothing, and the runs of a cron job are routine.
        let active_run = service.latest_run().filter(|run| run.state() == RunState::Active);
        let is_repeated_run = active_run.is_some_and(|run| run.iteration > 1);
        let has_new_spec = service.spec_version != service.previous_spec_version;
        return is_repeated_run && has_new_spec && service.schedule().is_none();
    }

    let Some(status) = &service.update_status else { return false };
    if !service.is_updating() {
        return false;
    }

    // `started_index` is the store version at which the update began, so a task with a higher
    // creation order was created by the update.
    pass.tasks_of_service(service.id()).any(|task| {
        task.spec_version == service.spec_version
            && pass.creation_order(task) > status.started_index
            && task.desired_state() == TaskState::Running
            && !task.canary
    })
}

/// Returns the services that `root` restarts, directly or through other services.
fn find_dependents<'p>(pass: &'p Pass<'_>, root: &Service) -> Vec<&'p Service> {
    let mut by_dependency: BTreeMap<&str, Vec<&Service>> = BTreeMap::new();
    for service in pass.all_services().filter(|service| can_restart(service)) {
        let dependencies = service.spec.iter().flat_map(|spec| &spec.depends_on);
        for dependency in dependencies.filter(|dependency| dependency.restart) {
            by_dependency.entry(&dependency.service).or_default().push(service);
        }
    }

    let mut visited = BTreeSet::from([root.id()]);
    let mut queue = by_dependency.remove(root.spec_name()).unwrap_or_default();
    let mut dependents = Vec::new();
    while let Some(service) = queue.pop() {
        if visited.insert(service.id()) {
            queue.extend(by_dependency.remove(service.spec_name()).unwrap_or_default());
            dependents.push(service);
        }
    }
    dependents
}

/// Returns whether the service may be restarted for a dependency.
///
/// A cron job runs only on its schedule, and a service without replicas has nothing to restart. If
/// the user's own update is paused, a restart would roll out the spec that has failed. A paused
/// dependency restart has not changed the spec, so it can be repeated.
fn can_restart(service: &Service) -> bool {
    service.schedule().is_none()
        && service.replicas() != Some(0)
        && (!service.is_update_paused() || is_dependency_restart(service))
}

/// Returns whether a task with the service's current spec has been assigned to a node.
///
/// If one deployment changes both a service and its dependency, the service has no such task yet.
/// Its own update is about to replace its tasks, so a restart would be redundant.
fn has_started_current_spec(pass: &Pass<'_>, service: &Service) -> bool {
    let mut assigned =
        pass.tasks_of_service(service.id()).filter(|task| task.state() >= TaskState::Assigned);
    if service.is_job() {
        assigned.any(|task| service.is_current_task(task))
    } else {
        assigned.any(|task| task.should_run() && matches_spec(pass, service, task))
    }
}

/// Replaces the tasks like `service update --force`, but keeps the previous spec, which remains the
/// target of a rollback.
fn force_update(mut service: Service, dependency: &str, now: UnixTime) -> Service {
    let has_own_update =
        service.update_state() == UpdateState::Updating && !is_dependency_restart(&service);

    if let Some(task) = service.spec.as_mut().and_then(|spec| spec.task.as_mut()) {
        task.force_update = task.force_update.wrapping_add(1);
    }

    service.spec_version = service.version();
    // The service's own dependents are restarted in this pass too, so its update must not restart
    // them again.
    service.dependents_restarted_version = Some(service.spec_version);
    // The tasks may be in the middle of the user's own update. It then stays an ordinary update,
    // which can be rolled back if it fails.
    service.dependency_restart_version =
        if has_own_update { None } else { Some(service.spec_version) };
    service.update_status = None;

    if service.is_job() {
        job::start_run(&mut service, now, &format!("{dependency} was updated"));
    }
    service
}
