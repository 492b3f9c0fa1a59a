//! Decides how much of a service, task or config a caller may read, and removes the rest.
//!
//! Two classes of fields are hidden. [Values](values) need the right to `exec` into the service.
//! *Credentials* of volumes, routes and log receivers never reach a container, so only admins read
//! them. `service_fields.txt` lists the fields of both classes.

pub mod values;

use swarm_api::{Annotations, ApiClient, ClientRole, Config, Service, ServiceSpec, Task, TaskSpec};

use crate::log_driver::credentials as log_credentials;
use crate::{route, volume_credentials};

/// The part of an object that a caller may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// Neither values nor credentials.
    Names,
    /// Values, but no credentials.
    Values,
    /// Everything.
    All,
}

impl Visibility {
    /// Returns the visibility of the object with these annotations. `client` is `None` for a caller
    /// that has the rights of an admin without being an API client.
    pub fn of(client: Option<&ApiClient>, annotations: Option<&Annotations>) -> Self {
        match client.filter(|client| client.role() != ClientRole::Admin) {
            None => Self::All,
            Some(client) if client.may_change_object(annotations) => Self::Values,
            Some(_) => Self::Names,
        }
    }
}

/// Redacts the current, previous and historical specs of a service, and its routes from labels.
pub fn service(service: &mut Service, visibility: Visibility) {
    if visibility == Visibility::All {
        return;
    }

    route::redact_routes(service);
    let history = service.history.iter_mut().map(|revision| &mut revision.spec);
    let specs = [&mut service.spec, &mut service.previous_spec].into_iter().chain(history);
    for spec in specs.flatten() {
        spec.task.iter_mut().for_each(redact_credentials);
        if visibility == Visibility::Names {
            values::redact(spec);
        }
    }
}

/// Returns a copy of a spec without anything that [`service`] may hide.
pub fn spec(spec: &ServiceSpec, visibility: Visibility) -> ServiceSpec {
    let mut holder = Service { previous_spec: Some(spec.clone()), ..Service::default() };
    service(&mut holder, visibility);
    holder.previous_spec.unwrap_or_default()
}

/// Redacts the spec of a task.
pub fn task(task: &mut Task, visibility: Visibility) {
    if visibility == Visibility::All {
        return;
    }

    if let Some(annotations) = &mut task.service_annotations {
        route::redact_user_labels(&mut annotations.labels);
    }

    // Mutable access copies the spec that the tasks share, so it is taken only to change something.
    let Some(spec) = &mut task.spec else { return };
    if has_credentials(spec) {
        redact_credentials(spec);
    }
    if visibility == Visibility::Names && spec.container.as_ref().is_some_and(values::has_any) {
        spec.container.iter_mut().for_each(values::redact_container);
    }
}

/// Removes the data of a config. No stored config is empty, so a copy of the result cannot be
/// created by mistake.
pub fn config(config: &mut Config, visibility: Visibility) {
    if visibility == Visibility::Names
        && let Some(spec) = &mut config.spec
    {
        spec.data = Vec::new();
    }
}

fn has_credentials(task: &TaskSpec) -> bool {
    let mut mounts = task.container.iter().flat_map(|container| &container.mounts);
    task.log_driver.iter().any(log_credentials::has_credentials)
        || mounts.any(|mount| !mount.volume_driver_opts.is_empty())
}

fn redact_credentials(task: &mut TaskSpec) {
    task.log_driver.iter_mut().for_each(log_credentials::redact);
    for mount in task.container.iter_mut().flat_map(|container| &mut container.mounts) {
        volume_credentials::redact_options(&mount.volume_driver, &mut mount.volume_driver_opts);
    }
}
