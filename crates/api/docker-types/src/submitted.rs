//! Service specs as their clients submitted them.
//!
//! Terraform and Ansible compare their input with the response, so a read must return what was
//! written. The cluster, however, works with effective specs, in which every default is filled in.
//! A service therefore also stores the *submitted values*: those parts of the request that differ
//! from its effective spec. For example, they record that `StopGracePeriod` was absent.
//!
//! The submitted values never change the meaning of a response. If `swarmctl` later sets the grace
//! period to 30 s, the response shows 30 s.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_api as api;
use swarm_api::service::defaults;
use swarm_api::time::to_proto;

use crate::attachment::Networks;
use crate::service::{Service, response_spec};
use crate::spec::ServiceSpec;
use crate::spec::container::ContainerSpec;
use crate::spec::mount::Mount;
use crate::spec::task::TaskSpec;
use crate::wire::Mirror;
use crate::wire::decode::{Result, decode};

/// The value that a response shows for a field that the client has left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defaults {
    /// Nothing.
    Omit,
    /// The default, as with `insertDefaults=true`.
    Insert,
}

/// A field whose submitted value differs from the effective one. Null stands for absence.
#[derive(Serialize, Deserialize)]
struct Difference {
    /// A JSON pointer, such as `/UpdateConfig/Monitor`.
    path: String,
    submitted: Value,
    effective: Value,
}

/// Converts a request to a spec and its submitted values. Fails if the request is invalid.
pub fn convert(request: ServiceSpec) -> Result<(api::ServiceSpec, String)> {
    let requested = request.task_template.as_ref().and_then(|task| task.container.clone());
    let spec = request.into_api()?;

    // Like Docker, name the mode and the values of enums even if the request leaves them out.
    let mut submitted =
        response_spec(&api::ServiceSpec { mode: Some(spec.mode()), ..spec.clone() });
    let container = submitted.task_template.as_mut().and_then(|task| task.container.as_mut());
    if let (Some(container), Some(requested)) = (container, requested) {
        copy_options_without_effect(container, requested);
    }

    let mut effective = spec.clone();
    effective.fill_defaults();

    let mut differences = Vec::new();
    compare("", &json!(submitted), &json!(response_spec(&effective)), &mut differences);
    Ok((spec, json!(differences).to_string()))
}

/// Restores what the cluster API has no fields for: SELinux labels, the consistency of mounts, and
/// empty mount options.
fn copy_options_without_effect(container: &mut ContainerSpec, requested: ContainerSpec) {
    if let (Some(privileges), Some(requested)) = (&mut container.privileges, requested.privileges) {
        privileges.selinux_disabled = requested.selinux_disabled;
    }
    for (mount, requested) in container.mounts.iter_mut().zip(requested.mounts) {
        *mount = Mount { r#type: mount.r#type.clone(), ..requested };
    }
}

fn compare(path: &str, submitted: &Value, effective: &Value, differences: &mut Vec<Difference>) {
    match (submitted, effective) {
        _ if submitted == effective => {}
        (Value::Object(submitted_fields), Value::Object(effective_fields)) => {
            let added = effective_fields.keys().filter(|key| !submitted_fields.contains_key(*key));
            for key in submitted_fields.keys().chain(added) {
                compare(&format!("{path}/{key}"), &submitted[key], &effective[key], differences);
            }
        }
        (Value::Array(submitted_items), Value::Array(_)) => {
            for (index, item) in submitted_items.iter().enumerate() {
                compare(&format!("{path}/{index}"), item, &effective[index], differences);
            }
        }
        _ => differences.push(Difference {
            path: path.to_owned(),
            submitted: submitted.clone(),
            effective: effective.clone(),
        }),
    }
}

/// Converts a service, with its specs as they were submitted. As in Docker, `defaults` does not
/// apply to the previous spec.
pub fn service(service: &api::Service, networks: &Networks, defaults: Defaults) -> Service {
    let current = service.spec.as_ref();
    let previous = service.previous_spec.as_ref();
    Service {
        spec: current.map(|spec| restore(spec, &service.submitted_values, defaults)),
        previous_spec: previous
            .map(|spec| restore(spec, &service.previous_submitted_values, Defaults::Omit)),
        ..crate::service::service(service, networks)
    }
}

fn restore(spec: &api::ServiceSpec, submitted_values: &str, defaults: Defaults) -> ServiceSpec {
    let mut spec = spec.clone();
    if defaults == Defaults::Insert {
        insert_restart_delay(&mut spec);
    }
    let effective = response_spec(&spec);
    let Ok(differences) = serde_json::from_str::<Vec<Difference>>(submitted_values) else {
        return effective;
    };

    // A path must exist in the effective spec. If it could lead into an earlier value, an operator
    // could nest values until dropping them overflows the stack.
    let original = json!(effective);
    let mut json = original.clone();
    for difference in differences {
        if (defaults == Defaults::Omit || !difference.submitted.is_null())
            && let Some((parent, key)) = difference.path.rsplit_once('/')
            && original.pointer(parent).is_some()
            && let Some(Value::Object(fields)) = json.pointer_mut(parent)
            && *fields.get(key).unwrap_or(&Value::Null) == difference.effective
        {
            fields.insert(key.to_owned(), difference.submitted);
        }
    }

    // The managers do not check the submitted values. An operator could put a bind mount in them,
    // and an admin's `docker service update` would read that mount and write it back.
    match decode::<ServiceSpec>(json) {
        Ok(submitted) if meaning(&submitted).is_some_and(|m| meaning(&effective) == Some(m)) => {
            submitted
        }
        _ => effective,
    }
}

/// Returns the effective spec that a request for `spec` would result in.
fn meaning(spec: &ServiceSpec) -> Option<api::ServiceSpec> {
    let mut spec = spec.clone().into_api().ok()?;
    spec.fill_defaults();
    Some(spec)
}

/// Inserts the only default that an effective spec lacks.
fn insert_restart_delay(spec: &mut api::ServiceSpec) {
    if let Some(restart) = spec.task.as_mut().and_then(|task| task.restart.as_mut()) {
        restart.delay.get_or_insert_with(|| to_proto(defaults::RESTART_DELAY));
    }
}

/// The current and previous task templates of services, by service ID. Each template is held in its
/// effective and its submitted form.
#[derive(Debug, Default)]
pub struct TaskTemplates(HashMap<String, Vec<(api::TaskSpec, TaskSpec)>>);

impl TaskTemplates {
    /// Converts the templates once, because a service can have thousands of tasks.
    pub fn new(services: Vec<api::Service>) -> Self {
        let mut index = HashMap::new();
        for service in services {
            let current = templates(service.spec, &service.submitted_values);
            let previous = templates(service.previous_spec, &service.previous_submitted_values);
            index.insert(service.id, current.into_iter().chain(previous).collect());
        }
        Self(index)
    }

    /// Returns the spec of a task as it was submitted, or `None` if its service no longer has it.
    pub fn submitted_spec(&self, task: &api::Task) -> Option<TaskSpec> {
        let spec = task.spec.as_deref()?;
        let known = self.0.get(&task.service_id)?;
        let (_, submitted) = known.iter().find(|(effective, _)| effective == spec)?;
        Some(submitted.clone())
    }
}

fn templates(
    spec: Option<api::ServiceSpec>,
    submitted_values: &str,
) -> Option<(api::TaskSpec, TaskSpec)> {
    // Unlike a service, a task always has its networks in its spec, and names no runtime.
    let spec = api::ServiceSpec { legacy_networks: false, ..spec? };
    let submitted = restore(&spec, submitted_values, Defaults::Omit).task_template?;
    Some((spec.task?, TaskSpec { runtime: String::new(), ..submitted }))
}

#[cfg(test)]
mod tests;
