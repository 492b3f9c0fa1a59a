//! Removes sensitive data from responses: secret data, registry credentials, root CA keys and
//! manager keys. Volume credentials and pre-backup commands are also removed for non-admin clients.

use std::any::Any;

use swarm_api::object::Stored;
use swarm_rpc::prelude::*;
use swarm_spec::log_driver;
use swarm_spec::volume::policy::{BEFORE_LABEL, RESTORE_LABEL};
use swarm_spec::volume_credentials::{REDACTED, redact_service, redact_task};

/// Returns whether the caller is an API client other than an admin.
fn is_restricted(client: Option<&ApiClient>) -> bool {
    client.is_some_and(|client| client.role() != ClientRole::Admin)
}

/// Redacts the volume credentials and commands in a response of the control API, unless the caller
/// is an admin.
pub fn response(response: &mut dyn Any, client: Option<&ApiClient>) {
    if !is_restricted(client) {
        return;
    }

    // `redact!(f: Type.field)` applies `f` to each element of the optional or repeated field if the
    // response is a `Type`.
    macro_rules! redact {
        ($redact:ident: $($response:ident.$field:ident),*) => {
            $(if let Some(response) = response.downcast_mut::<$response>() {
                response.$field.iter_mut().for_each($redact);
            })*
        };
    }

    redact!(redact_service: CreateServiceResponse.service, GetServiceResponse.service);
    redact!(redact_service: UpdateServiceResponse.service, ExplainPlacementResponse.service);
    redact!(redact_service: ListServicesResponse.services, BatchUpdateServicesResponse.services);
    redact!(redact_task: ListTasksResponse.tasks, ExplainPlacementResponse.tasks);
    redact!(redact_task: GetTaskResponse.task);
    redact!(redact_task: ConnectTaskResponse.task, DisconnectTaskResponse.task);
    redact!(redact_volume: VolumeOperationResponse.volumes, AbandonVolumeResponse.volume);
    redact!(redact_summary: ListVolumesResponse.volumes);
}

fn redact_summary(summary: &mut VolumeSummary) {
    if let Some(volume) = &mut summary.volume {
        redact_volume(volume);
    }
}

/// Hides the pre-backup and restore commands, which may contain passwords like the command of an `exec`.
fn redact_volume(volume: &mut Volume) {
    for operation in volume.operation.iter_mut().chain(&mut volume.history) {
        redact_command(&mut operation.before);
        redact_command(&mut operation.restore_command);
    }

    let Some(annotations) = &mut volume.annotations else { return };
    for label in [BEFORE_LABEL, RESTORE_LABEL] {
        if let Some(command) = annotations.labels.get_mut(label) {
            redact_command(command);
        }
    }
}

fn redact_command(command: &mut String) {
    if !command.is_empty() {
        REDACTED.clone_into(command);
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
    NotificationTarget { endpoint: None, known_events: Vec::new(), ..target.clone() }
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
        if is_restricted(client) {
            redact_service(&mut service);
        }
        return service.into_object();
    }
    if is_restricted(client)
        && let Some(typed) = Task::from_object(object)
    {
        let mut task = typed.clone();
        redact_task(&mut task);
        return task.into_object();
    }
    if is_restricted(client)
        && let Some(typed) = Volume::from_object(object)
    {
        let mut volume = typed.clone();
        redact_volume(&mut volume);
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
        return Stack { variables: None, ..typed.clone() }.into_object();
    }
    object.clone()
}
