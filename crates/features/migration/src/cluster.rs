//! The services of a migration in this cluster: their changes, and the state of their tasks.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::id::{Id, random_id};
use swarm_api::object::Stored;
use swarm_api::time::{UnixTime, to_proto};
use swarm_api::{
    Cluster, FailureAction, MigratedService, PortHandover, Service, ServiceSpec, Task, TaskState,
    UpdateConfig, UpdateOrder,
};
use swarm_control::ControlContext;
use swarm_control::context::stored_cluster;
use swarm_control::service::declarative::{self, ServiceApplier};
use swarm_docker_source::label;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::GetServiceRequest;

use crate::docker::spec::{self, Form};
use crate::error::{Incomplete, StepResult};
use crate::placeholder::{self, ROLE_LABEL};

/// The state of the service in this cluster that has the name of a migrated one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    Absent,
    /// A form that the migration has given it.
    Interim(Form),
    /// The user's spec, which may have been updated since the move.
    Final,
}

impl Presence {
    pub fn of(view: &View, name: &str) -> Self {
        let Some(service) = view.by_name::<Service>(name) else { return Self::Absent };
        let form = service.labels().and_then(|labels| Form::parse(labels.get(label::STATE)?));
        form.map_or(Self::Final, Self::Interim)
    }

    /// Returns whether the service runs the real application.
    pub fn is_application(self) -> bool {
        matches!(self, Self::Final | Self::Interim(Form::Starting))
    }
}

/// Returns whether a user has created a service with the name of `service`. The migration writes the
/// final spec only after it has changed the service on Docker.
pub(crate) fn is_foreign(view: &View, service: &MigratedService) -> bool {
    Presence::of(view, &service.name) == Presence::Final && spec::is_untouched(service)
}

/// Returns `spec` labeled with `form`, and with an update that replaces all tasks at once. The
/// orchestrator still stops a stateful task before its replacement starts.
pub(crate) fn in_form(mut spec: ServiceSpec, form: Form) -> ServiceSpec {
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    labels.insert(label::STATE.to_owned(), form.name().to_owned());

    spec.canary = None;
    spec.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst.into(),
        failure_action: FailureAction::FailureContinue.into(),
        monitor: Some(to_proto(Duration::from_secs(1))),
        ..UpdateConfig::default()
    });
    spec
}

/// Creates or updates the service with the name of `spec`.
pub(crate) fn apply(
    context: &ControlContext,
    tx: &mut Transaction,
    spec: ServiceSpec,
) -> Result<(), ApiError> {
    let before = tx.view().clone();
    let desired = Service { id: random_id(), spec: Some(spec), ..Service::default() };
    let applied = ServiceApplier::new(context).apply(tx, declarative::validate(desired)?)?;
    swarm_control::service::ports::check_conflicts(&before, tx.view(), Id::new(&applied.id))
}

/// Removes a service if it exists.
pub(crate) fn remove(tx: &mut Transaction, name: &str) -> Result<(), ApiError> {
    let Some(service) = tx.view().by_name::<Service>(name) else { return Ok(()) };
    let id = service.id.clone();
    swarm_control::service::remove_one(tx, &id)
}

/// Starts the application of a service, whose ports stay with Docker.
pub(crate) fn start(
    context: &ControlContext,
    tx: &mut Transaction,
    service: &MigratedService,
) -> Result<(), ApiError> {
    let spec = service.spec.clone().unwrap_or_default();
    if !spec.ports().is_empty() {
        set_handover(tx, &service.name, Some(PortHandover::Withheld))?;
    }
    apply(context, tx, in_form(spec, Form::Starting))
}

/// Stops the tasks of a service. A replicated one keeps its virtual IP, which clients may have cached.
pub(crate) fn stop(
    context: &ControlContext,
    tx: &mut Transaction,
    name: &str,
) -> Result<(), ApiError> {
    let service = tx.view().by_name::<Service>(name);
    let Some(mut spec) = service.and_then(|service| service.spec.clone()) else { return Ok(()) };
    if !spec.set_replicas(0) {
        return remove(tx, name);
    }

    spec.autoscale = None;
    apply(context, tx, in_form(spec, Form::Stopped))
}

/// Gives a service that the migration has started or stopped its final spec. A stopped one keeps zero
/// replicas, because its data may be outdated.
pub(crate) fn release(
    context: &ControlContext,
    tx: &mut Transaction,
    service: &MigratedService,
) -> Result<(), ApiError> {
    let mut spec = service.spec.clone().unwrap_or_default();
    match Presence::of(tx.view(), &service.name) {
        Presence::Interim(Form::Starting) => apply(context, tx, spec),
        Presence::Interim(Form::Stopped) if spec.set_replicas(0) => {
            spec.autoscale = None;
            apply(context, tx, spec)
        }
        _ => Ok(()),
    }
}

/// Sets or ends the handover of a service's ports.
pub(crate) fn set_handover(
    tx: &mut Transaction,
    name: &str,
    handover: Option<PortHandover>,
) -> Result<(), ApiError> {
    let cluster = stored_cluster(tx.view())?;
    let mut port_handovers = cluster.port_handovers.clone();
    match handover {
        Some(handover) => port_handovers.insert(name.to_owned(), handover.into()),
        None => port_handovers.remove(name),
    };

    if port_handovers != cluster.port_handovers {
        tx.update(Cluster { port_handovers, ..cluster.clone() })?;
    }
    Ok(())
}

/// Returns a task of the real application that a node may be running, even of a removed service.
pub(crate) fn application_task<'v>(view: &'v View, name: &str) -> Option<&'v Task> {
    view.all::<Task>()
        .find(|task| task.service_name() == name && task.occupies_node() && !is_placeholder(task))
}

fn is_placeholder(task: &Task) -> bool {
    let role = task.container().and_then(|container| container.labels.get(ROLE_LABEL));
    role.is_some_and(|role| role == placeholder::PLACEHOLDER_ROLE)
}

/// Waits until `wanted` tasks of a service, or all if it has fewer, have run for `min_uptime`, and
/// its change from or to placeholders is complete. A service without tasks satisfies only 0.
pub(crate) async fn wait_until_ready(
    context: &ControlContext,
    name: &str,
    wanted: u64,
    min_uptime: Duration,
) -> StepResult {
    if wanted == 0 {
        return Ok(());
    }

    let request = GetServiceRequest { service: name.to_owned() };
    let response = swarm_control::service::get(context, request).await?;
    let service = response.service.unwrap_or_default();
    let required = wanted.min(response.counts.unwrap_or_default().desired).max(1);

    let view = context.store.view();
    let now = context.clock.now();
    let mut ready = 0;
    let mut has_outdated = false;
    for task in view.tasks_by_service(service.id()) {
        if !task.should_run() || task.state() != TaskState::Running {
            continue;
        }

        if is_placeholder(task) != has_placeholders(&service) {
            has_outdated = true;
        } else if uptime(context, task, now) >= min_uptime {
            ready += 1;
        }
    }
    if ready >= required && !has_outdated {
        return Ok(());
    }

    let mut message = format!("starting service {name}: {ready} of {required} tasks are ready");
    if let Some(outcome) = response.outcome.filter(|outcome| !outcome.reason.is_empty()) {
        message = format!("{message}: {}", outcome.reason);
    }
    Err(Incomplete::Waiting(message))
}

fn has_placeholders(service: &Service) -> bool {
    let container = service.container();
    container.is_some_and(|container| container.labels.contains_key(placeholder::TARGET_LABEL))
}

fn uptime(context: &ControlContext, task: &Task, now: UnixTime) -> Duration {
    let Some(since) = task.running_since else { return Duration::ZERO };
    now.saturating_duration_since(context.clock.start_of_wait(since.into()))
}
