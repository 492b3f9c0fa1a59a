//! Removes sensitive data from responses: secret data, registry credentials, root CA keys and
//! manager keys for every caller, and whatever [`swarm_spec::redact`] hides from the caller's role.

use std::any::Any;

use swarm_api::object::Stored;
use swarm_rpc::backup_errors;
use swarm_rpc::prelude::*;
use swarm_spec::log_driver;
use swarm_spec::redact::{Visibility, values};

use crate::operator::restricted_client;

/// Returns whether the caller is an API client other than an admin.
fn is_restricted(client: Option<&ApiClient>) -> bool {
    client.is_some_and(|client| client.role() != ClientRole::Admin)
}

/// Redacts a response of the control API, unless the caller is an admin.
pub fn response(response: &mut dyn Any, client: Option<&ApiClient>) {
    if !is_restricted(client) {
        return;
    }

    // `redact!(f: Type.field)` applies `f` to each element of the optional or repeated field if the
    // response is a `Type`.
    macro_rules! redact {
        ($redact:ident: $($response:ident.$field:ident),*) => {
            $(if let Some(response) = response.downcast_mut::<$response>() {
                response.$field.iter_mut().for_each(|object| $redact(object, client));
            })*
        };
    }

    redact!(redact_service: CreateServiceResponse.service, GetServiceResponse.service);
    redact!(redact_service: UpdateServiceResponse.service, ExplainPlacementResponse.service);
    redact!(redact_service: ListServicesResponse.services, BatchUpdateServicesResponse.services);
    redact!(redact_task: ListTasksResponse.tasks, ExplainPlacementResponse.tasks);
    redact!(redact_task: GetTaskResponse.task);
    redact!(redact_task: ConnectTaskResponse.task, DisconnectTaskResponse.task);
    redact!(redact_config: GetConfigResponse.config, ListConfigsResponse.configs);
    redact!(redact_config: CreateConfigResponse.config, UpdateConfigResponse.config);
    redact!(redact_route: ListRoutesResponse.routes);
    redact!(redact_volume: VolumeOperationResponse.volumes, AbandonVolumeResponse.volume);
    redact!(redact_summary: ListVolumesResponse.volumes);
}

fn redact_service(service: &mut Service, client: Option<&ApiClient>) {
    let annotations = service.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    let visibility = Visibility::of(client, annotations);
    swarm_spec::redact::service(service, visibility);
}

fn redact_task(task: &mut Task, client: Option<&ApiClient>) {
    let visibility = Visibility::of(client, task.service_annotations.as_ref());
    swarm_spec::redact::task(task, visibility);
}

fn redact_config(config: &mut Config, client: Option<&ApiClient>) {
    let annotations = config.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    let visibility = Visibility::of(client, annotations);
    swarm_spec::redact::config(config, visibility);
}

fn redact_route(status: &mut RouteStatus, client: Option<&ApiClient>) {
    if client.is_some_and(|client| !client.may_change(&status.stack)) {
        status.route.iter_mut().for_each(values::redact_headers);
    }
}

fn redact_summary(summary: &mut VolumeSummary, client: Option<&ApiClient>) {
    if summary.volume.as_ref().is_some_and(|volume| !may_read_errors(client, volume)) {
        backup_errors::redact_summary(summary);
    }
    if let Some(volume) = &mut summary.volume {
        redact_volume(volume, client);
    }
}

/// Returns whether the caller may change the stack of a volume. Without a label, the name decides,
/// unless it has the prefixes of several possible stacks.
fn may_read_errors(client: Option<&ApiClient>, volume: &Volume) -> bool {
    let Some(client) = restricted_client(client) else { return true };
    match stack::namespace(volume.annotations.as_ref()) {
        "" => {
            let mut stacks = client.stacks.iter().filter(|own| client.may_change(own));
            stacks.any(|own| {
                stack::strip_prefix(volume.name(), own).is_some_and(|rest| !rest.contains('_'))
            })
        }
        stack => client.may_change(stack),
    }
}

/// Hides the pre-backup and restore commands, which may contain passwords like the command of an
/// `exec`. An admin can pass them for the volume of any stack, so only admins read them.
fn redact_volume(volume: &mut Volume, client: Option<&ApiClient>) {
    if !is_restricted(client) {
        return;
    }
    if !may_read_errors(client, volume) {
        backup_errors::redact_volume(volume);
    }

    for operation in volume.operation.iter_mut().chain(&mut volume.history) {
        values::redact_text(&mut operation.before);
        values::redact_text(&mut operation.restore_command);
    }
    if let Some(annotations) = &mut volume.annotations {
        values::redact_volume_labels(&mut annotations.labels);
    }
}

/// Returns the state of a followed stack. The messages of a sync can quote variables, files and the
/// output of builds, so only the callers that may change the stack read them.
pub fn follow(stack: &Stack, client: Option<&ApiClient>) -> Option<StackFollow> {
    let mut follow = stack.follow.clone()?;
    if client.is_some_and(|client| !client.may_change(stack.name()))
        && let Some(status) = &mut follow.status
    {
        for error in status.failure.iter_mut().chain(&mut status.outage) {
            REDACTED.clone_into(&mut error.message);
        }
        status.warnings.clear();
    }
    Some(follow)
}

/// Hides the errors of syncs and backups in a problem, as in its stack or volume.
pub fn problem(problem: &mut Problem, client: &ApiClient) {
    let is_hidden = problem.object.as_ref().is_some_and(|object| {
        [Stack::NOUN, Volume::NOUN].contains(&object.kind.as_str())
            && !client.may_change(&object.stack)
    });
    if is_hidden && let Some(cause) = problem.redacted_cause.take() {
        problem.cause = cause;
        problem.remedy = "ask an admin or an operator of the stack for the details".to_owned();
    }
}

/// Removes the secret's data.
pub fn secret(mut secret: Secret) -> Secret {
    if let Some(spec) = &mut secret.spec {
        spec.data.clear();
    }
    secret
}

/// Removes the endpoint of a notification target, and the state that only the leader uses.
pub fn notification_target(target: &NotificationTarget) -> NotificationTarget {
    NotificationTarget {
        endpoint: None,
        known_events: Vec::new(),
        incidents: Vec::new(),
        ..target.clone()
    }
}

/// Removes the private keys and challenge responses of a certificate. Its failure is kept only if
/// it is still active.
pub fn certificate(certificate: &Certificate) -> Certificate {
    let failure = certificate.active_failure().cloned();
    let mut certificate = Certificate { failure, ..certificate.clone() };
    if let Some(current) = &mut certificate.current {
        current.key_pem.clear();
    }
    if let Some(order) = &mut certificate.order {
        order.key_pem.clear();
        order.response = None;
    }
    certificate
}

/// Removes the service's registry credentials.
pub fn service(service: Service) -> Service {
    Service { registry_auth: None, ..service }
}

/// Removes root CA keys, manager keys, the registry password and log credentials. Also removes join
/// tokens for non-admins.
pub fn cluster(mut cluster: Cluster, client: Option<&ApiClient>) -> Cluster {
    if let Some(root) = &mut cluster.root_ca {
        root.key_pem.clear();
        if is_restricted(client) {
            root.join_tokens = None;
            root.temporary_tokens.clear();
        }

        if let Some(rotation) = &mut root.rotation {
            rotation.key_pem.clear();
        }
    }

    if let Some(registry) = &mut cluster.registry
        && let Some(auth) = &mut registry.auth
    {
        auth.password.clear();
    }
    for auth in cluster.registry_caches.iter_mut().flat_map(|cache| &mut cache.auth) {
        auth.password.clear();
    }

    if let Some(spec) = &mut cluster.spec {
        log_driver::credentials::redact_cluster(spec);
    }
    cluster.keys = None;
    cluster
}

/// Redacts an object of any kind for `client`.
pub fn object(object: &Object, client: Option<&ApiClient>) -> Object {
    if let Some(typed) = Secret::from_object(object) {
        return secret(typed.clone()).into_object();
    }
    if let Some(typed) = Service::from_object(object) {
        let mut service = service(typed.clone());
        redact_service(&mut service, client);
        return service.into_object();
    }
    if let Some(typed) = Task::from_object(object) {
        let mut task = typed.clone();
        redact_task(&mut task, client);
        return task.into_object();
    }
    if let Some(typed) = Config::from_object(object) {
        let mut config = typed.clone();
        redact_config(&mut config, client);
        return config.into_object();
    }
    if let Some(typed) = Volume::from_object(object) {
        let mut volume = typed.clone();
        redact_volume(&mut volume, client);
        return volume.into_object();
    }
    if let Some(typed) = NotificationTarget::from_object(object) {
        return notification_target(typed).into_object();
    }
    if let Some(typed) = Certificate::from_object(object) {
        return certificate(typed).into_object();
    }
    if let Some(typed) = Cluster::from_object(object) {
        return cluster(typed.clone(), client).into_object();
    }
    if let Some(typed) = Stack::from_object(object) {
        return Stack { variables: None, follow: follow(typed, client), ..typed.clone() }
            .into_object();
    }
    if let Some(typed) = swarm_api::StackManifest::from_object(object) {
        let manifest =
            swarm_api::StackManifest { inputs: None, replaced: Vec::new(), ..typed.clone() };
        return manifest.into_object();
    }
    object.clone()
}
