//! When a deployment fails.
//!
//! | Condition                               | Found by                        | Failure action |
//! |-----------------------------------------|---------------------------------|----------------|
//! | A new task exits or is rejected         | The orchestrator's `update`     | Applies        |
//! | A new task is worse than the old one    | [`Service::late_task`]          | Applies        |
//! | The new tasks fail the clients' requests | [`Service::request_failure`]   | Applies        |
//! | A route or all published ports are dead | [`Service::find_unanswered`]    | Does not apply |
//! | No task passes its traffic checks       | [`Service::find_unanswered`]    | Does not apply |
//! | A task finds no node                    | [`Service::first_pending_task`] | Does not apply |
//! | Tasks keep exiting, or a job fails      | The control API's `status`      | Does not apply |
//! | Another revision replaces it            | The client's `rollout`          | Does not apply |
//!
//! The recorded outcome (`status::outcome` in the control API) and the exit code (`rollout` in the
//! client) use the same conditions. Both allow [`Service::ready_timeout`] for a node and an answer.

use std::fmt;

use crate::object::Stored;
use crate::service::readiness::{ClosedPort, ContainerPort, ContainerPorts, PortSource};
use crate::service::slot;
use crate::{
    ReadinessRequest, RequestCheck, RequestVerdict, Service, ServiceSpec, Task, TaskCheck,
    TaskState, TerminationReason,
};

/// The reason why a running task does not count as answering.
#[derive(Debug)]
pub enum Unanswered<'a> {
    /// The task's node has yet to check changed ports or routes.
    Unchecked(&'a Task),
    Port(ClosedPort<'a>),
    /// The request for a route has failed. `status` is 0 if there was no response.
    Request {
        task: &'a Task,
        request: &'a ReadinessRequest,
        status: u32,
    },
    /// The task fails a traffic check, and no other task gets connections either.
    Withheld {
        task: &'a Task,
        check: &'a TaskCheck,
    },
}

impl<'a> Unanswered<'a> {
    /// Returns the task that does not answer.
    pub fn task(&self) -> &'a Task {
        match self {
            Self::Unchecked(task) | Self::Request { task, .. } | Self::Withheld { task, .. } => {
                task
            }
            Self::Port(closed) => closed.task,
        }
    }
}

impl fmt::Display for Unanswered<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.task().slot_name();
        match self {
            Self::Unchecked(_) => write!(f, "{name} has not been checked by its node"),
            Self::Port(closed) => write!(f, "{closed}"),
            Self::Request { request, status, .. } => {
                write!(f, "{name} does not serve its route: {}", request.describe(*status))
            }
            Self::Withheld { check, .. } => {
                write!(f, "no task gets connections: {name} does not pass the check {}", check.name)
            }
        }
    }
}

/// The ports on which each task of a service must listen.
struct ExpectedPorts {
    /// All of these must be open.
    routed: ContainerPorts,
    /// One of these must be open. Many files publish a port that is unused, or open only on demand.
    published: ContainerPorts,
    /// The setting that names `published`.
    source: PortSource,
    /// Whether the user has exempted the tasks from listening.
    is_optional: bool,
}

impl ExpectedPorts {
    fn of(service: &Service) -> Self {
        let (published, source) = match service.ready_ports() {
            Some(ports) => (ports, PortSource::Label),
            None => (service.published_targets(), PortSource::PublishedPort),
        };
        let is_optional = service.has_no_ready_ports();
        Self { routed: service.routed_ports(), published, source, is_optional }
    }

    /// Returns what `task` lacks. A task whose sockets cannot be listed is not judged.
    fn check<'a>(&self, task: &'a Task) -> Option<Unanswered<'a>> {
        let sockets = task.listening()?;
        if task.awaits_readiness_result() {
            return Some(Unanswered::Unchecked(task));
        }

        let closed = |port, source| Unanswered::Port(ClosedPort { task, port, source, sockets });
        if !self.is_optional
            && let Some(port) = self.routed.iter().find(|port| sockets.rejects(**port))
        {
            return Some(closed(*port, PortSource::Route));
        }
        if let Some(port) = self.published.first()
            && self.published.iter().all(|port| sockets.rejects(*port))
        {
            return Some(closed(*port, self.source));
        }

        for (request, status) in task.readiness.as_ref()?.responses(&task.readiness_result()) {
            if sockets.accepts(ContainerPort::Tcp(request.port)) && !request.accepts(status) {
                return Some(Unanswered::Request { task, request, status });
            }
        }
        None
    }
}

impl Service {
    /// Returns the running task in the lowest slot that does not serve one of the routes, or that
    /// listens on none of the published ports, or else the first one if none gets connections.
    pub fn find_unanswered<'a>(
        &self,
        tasks: impl IntoIterator<Item = &'a Task>,
    ) -> Option<Unanswered<'a>> {
        let expected = ExpectedPorts::of(self);
        let has_ports = !expected.routed.is_empty() || !expected.published.is_empty();
        let container = self.spec.as_ref().and_then(ServiceSpec::container);
        let has_checks = container.is_some_and(|container| !container.checks.is_empty());
        if self.is_job() || !(has_ports || has_checks) {
            return None;
        }

        let serving = Vec::from_iter(tasks.into_iter().filter(|task| self.is_serving(task)));
        let checked = serving.iter().filter(|_| has_ports).filter_map(|task| expected.check(task));
        checked.min_by_key(|found| found.task().slot).or_else(|| find_withheld(&serving))
    }

    /// Returns the late task in the lowest slot, among those of `tasks` that have the current spec.
    pub fn late_task<'a>(&self, tasks: impl IntoIterator<Item = &'a Task>) -> Option<&'a Task> {
        let late = tasks.into_iter().filter(|task| task.is_late() && self.is_current_task(task));
        late.min_by_key(|task| task.slot)
    }

    /// Returns how the tasks of the last update have responded to the requests of routes.
    pub fn request_check(&self) -> RequestCheck {
        self.update_status.as_ref().and_then(|status| status.requests).unwrap_or_default()
    }

    /// Describes the failure if the tasks of the last update keep failing their requests.
    pub fn request_failure(&self) -> Option<String> {
        let check = self.request_check();
        (check.verdict() == RequestVerdict::Failed).then(|| {
            format!(
                "the new tasks have failed {} of {} requests with status 5xx or without a response",
                check.errors, check.requests
            )
        })
    }

    /// Returns a task that waits for a node in a slot in which the current spec has never had one.
    /// If it still waits after the ready timeout, the deployment has failed. If the spec has run in
    /// the slot before, the cause is the cluster instead. `tasks` are those with the current spec.
    pub fn first_pending_task<'a>(&self, tasks: &[&'a Task]) -> Option<&'a Task> {
        let has_dependencies = self.spec.as_ref().is_some_and(|spec| !spec.depends_on.is_empty());
        if has_dependencies && self.dependencies_met_version != Some(self.spec_version) {
            return None;
        }
        // The tasks of a job may take turns.
        if self.is_job() && tasks.iter().any(|task| task.running_since.is_some()) {
            return None;
        }

        let is_pending = |task: &Task| task.should_run() && task.state() == TaskState::Pending;
        if !tasks.iter().any(|task| is_pending(task)) {
            return None;
        }

        let slots = slot::group(tasks.iter().copied());
        let first = slots.values().filter(|tasks| tasks.len() == 1).map(|tasks| tasks[0]);
        first.filter(|task| is_pending(task)).min_by_key(|task| task.created_index())
    }
}

/// Returns the task in the lowest slot if every one of `tasks` fails a traffic check. One that passes
/// suffices, because the replicas of a leader never do.
fn find_withheld<'a>(tasks: &[&'a Task]) -> Option<Unanswered<'a>> {
    if tasks.iter().any(|task| task.withholding_check().is_none()) {
        return None;
    }

    let task = *tasks.iter().min_by_key(|task| task.slot)?;
    Some(Unanswered::Withheld { task, check: task.withholding_check()? })
}

impl Task {
    /// Returns whether the task's node could not prepare it. The managers also reject tasks, when they
    /// evict them.
    pub fn was_rejected_by_node(&self) -> bool {
        self.status.as_ref().is_some_and(|status| {
            status.state() == TaskState::Rejected
                && status.termination_reason() == TerminationReason::Unspecified
        })
    }

    /// Describes a task that has found no node.
    pub fn describe_unplaced(&self) -> String {
        format!("{} cannot be scheduled: {}", self.slot_name(), self.status_reason())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::readiness::LABEL;
    use crate::{
        ContainerSpec, EndpointSpec, HttpRoute, ListeningSockets, PortConfig, ReadinessResult,
        TaskObservations, TaskSpec, TaskStatus,
    };

    /// Describes the finding for a service with a route to port 80, whose task listens on `open`.
    fn find(published: &[u32], label: Option<&str>, open: &[u32], status: u32) -> String {
        let ports = published.iter().map(|&target| PortConfig { target, ..Default::default() });
        let labels = label.map(|value| (LABEL.to_owned(), value.to_owned())).into_iter().collect();
        let container = Some(ContainerSpec { labels, ..ContainerSpec::default() });
        let spec = ServiceSpec {
            task: Some(TaskSpec { container, ..TaskSpec::default() }),
            endpoint: Some(EndpointSpec { ports: ports.collect(), ..EndpointSpec::default() }),
            routes: vec![HttpRoute { port: 80, ..HttpRoute::default() }],
            ..ServiceSpec::default()
        };
        let service = Service { spec: Some(spec), ..Service::default() };

        let addresses = open.iter().map(|port| format!("0.0.0.0:{port}")).collect();
        let observations = Some(TaskObservations {
            listening: Some(ListeningSockets { addresses, ..ListeningSockets::default() }),
            readiness: Some(ReadinessResult { http_statuses: vec![status], ..Default::default() }),
            ..TaskObservations::default()
        });
        let state = TaskState::Running.into();
        let task = Task {
            desired_state: state,
            status: Some(TaskStatus { state, observations, ..TaskStatus::default() }),
            readiness: Some(service.readiness_check()),
            ..Task::default()
        };
        service.find_unanswered([&task]).map(|found| found.to_string()).unwrap_or_default()
    }

    #[test]
    fn every_route_and_one_published_port_must_answer() {
        for (found, expected) in [
            (find(&[], None, &[80], 500), "returned status 500"),
            (find(&[], None, &[80], 0), "got no response"),
            (find(&[81], None, &[81], 0), "port 80 for its route"),
            (find(&[8080], None, &[80], 200), "published port 8080"),
            (find(&[80], Some("9000"), &[80], 200), "port 9000 for its label"),
            (find(&[], Some("none"), &[80], 500), "returned status 500"),
        ] {
            assert!(found.contains(expected), "{expected}: {found}");
        }
    }

    #[test]
    fn installers_and_unused_ports_are_no_failure() {
        assert_eq!(find(&[], None, &[80], 302), "");
        assert_eq!(find(&[], None, &[80], 401), "");
        assert_eq!(find(&[80, 3000], None, &[80], 200), "");
        assert_eq!(find(&[3000], Some("80"), &[80], 200), "");
        assert_eq!(find(&[3000], Some("none"), &[], 0), "");
    }
}
