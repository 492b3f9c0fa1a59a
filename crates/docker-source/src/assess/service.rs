//! Converts the spec of one of Docker's services, and checks that this cluster accepts it.

use serde_json::Value;
use swarm_api::network::port;
use swarm_api::service_spec::Mode;
use swarm_api::{
    DockerTask, MigratedService, Mount, Protocol, RestartCondition, ServiceSpec, TaskState,
    UpdateState, name,
};
use swarm_docker_types::spec::ServiceSpec as DockerSpec;
use swarm_docker_types::wire::Mirror;
use swarm_docker_types::wire::decode::{DecodeError, decode};
use swarm_spec::{log_driver, mount, runnable};

use super::Context;
use super::finding::Findings;
use super::mounts::VolumeUse;
use crate::label;
use crate::snapshot::{SourceService, SourceTask};

const REMOVE_OPTION: &str = "change or remove the option on Docker";

/// A service that is to move.
pub struct Candidate<'a> {
    pub source: &'a SourceService,
    /// Including those that have ended.
    pub tasks: Vec<&'a SourceTask>,
    /// The name in findings.
    pub object: String,
    pub spec: ServiceSpec,
    pub is_writer: bool,
    pub is_shared: bool,
    /// The uses of the volumes that are copied.
    pub volumes: Vec<VolumeUse<'a>>,
}

impl<'a> Candidate<'a> {
    pub fn mounts(&self) -> &[Mount] {
        self.spec.container().map_or(&[], |container| &container.mounts)
    }

    /// Returns the desired number of tasks, or `None` for a global service.
    pub fn replicas(&self) -> Option<u64> {
        match self.spec.mode() {
            Mode::Replicated(mode) => Some(mode.replicas),
            _ => None,
        }
    }

    pub fn running_tasks(&self) -> impl Iterator<Item = &'a SourceTask> {
        self.tasks.iter().copied().filter(|task| task.state == TaskState::Running)
    }

    pub fn into_migrated(self) -> MigratedService {
        let docker_tasks = self.tasks.iter().map(|task| DockerTask {
            id: task.id.clone(),
            slot: task.slot,
            docker_node_id: task.node_id.clone(),
            // The tasks of a node that is down keep their last state for a day.
            is_running: task.state == TaskState::Running && task.desired_state == task.state,
            container_id: task.container_id.clone(),
        });

        MigratedService {
            name: self.source.name.clone(),
            docker_id: self.source.id.clone(),
            docker_spec: self.source.spec.to_string(),
            docker_spec_digest: String::new(),
            spec: Some(self.spec),
            is_writer: self.is_writer,
            is_shared: self.is_shared,
            docker_tasks: docker_tasks.collect(),
            has_image: false,
        }
    }
}

/// Converts a service. Returns `None`, with a finding, if it does not move.
pub fn convert<'a>(
    context: Context<'a>,
    source: &'a SourceService,
    findings: &mut Findings,
) -> Option<Candidate<'a>> {
    let object = format!("service {}", source.name);
    let spec = match convert_spec(&source.spec) {
        Ok(spec) => spec,
        Err(error) => {
            findings.blocker(&object, error, REMOVE_OPTION);
            return None;
        }
    };

    let tasks = context.snapshot.tasks.iter().filter(|task| task.service_id == source.id);
    let mut service = Candidate {
        source,
        tasks: tasks.collect(),
        object,
        spec,
        is_writer: false,
        is_shared: false,
        volumes: Vec::new(),
    };
    if !check_completion(&service, findings) {
        return None;
    }

    check_update(&service, findings);
    check_traefik(&service, findings);
    check_selinux(&service, findings);
    remove_pin(&mut service.spec);
    keep_assigned_ports(&mut service, findings);
    Some(service)
}

/// Reports a service to whose tasks Traefik sends requests directly, which it lists only every 15
/// s.
fn check_traefik(service: &Candidate<'_>, findings: &mut Findings) {
    let is_set = |key| service.source.label(key) == Some("true");
    let uses_virtual_ip = is_set("traefik.docker.lbswarm") || is_set("traefik.swarm.lbswarm");

    if is_set("traefik.enable") && !uses_virtual_ip {
        let message =
            "as in any update, requests through Traefik can fail until it next lists the tasks";
        let remedy = "add the label traefik.swarm.lbswarm=true, or traefik.docker.lbswarm=true before \
                      Traefik 3.2.2";
        findings.difference(&service.object, message, remedy);
    }
}

/// Reports SELinux labels, for which the converted spec has no fields.
fn check_selinux(service: &Candidate<'_>, findings: &mut Findings) {
    let container = &service.source.spec["TaskTemplate"]["ContainerSpec"];
    let context = &container["Privileges"]["SELinuxContext"];
    let is_set = |key: &str| context[key].as_str().is_some_and(|label| !label.is_empty());

    if ["User", "Role", "Type", "Level"].into_iter().any(is_set) {
        let message = "its SELinux labels are dropped, because containers have none here";
        let remedy = "if Docker runs with --selinux-enabled, confine the service with a private \
                      user namespace instead";
        findings.difference(&service.object, message, remedy);
    }
}

/// Converts a spec as the Docker API does, but rejects the unknown fields that it ignores.
fn convert_spec(json: &Value) -> Result<ServiceSpec, DecodeError> {
    let spec: DockerSpec = decode(json.clone())?;
    find_dropped_field(json, &serde_json::json!(spec))?;
    spec.into_api()
}

/// Fails if `original` has a value, other than an empty one, for which `decoded` has no field.
fn find_dropped_field(original: &Value, decoded: &Value) -> Result<(), DecodeError> {
    match original {
        Value::Object(fields) => fields.iter().try_for_each(|(key, value)| {
            find_dropped_field(value, &decoded[key]).map_err(|error| error.within(key))
        }),
        Value::Array(items) => items.iter().enumerate().try_for_each(|(index, item)| {
            let result = find_dropped_field(item, &decoded[index]);
            result.map_err(|error| error.within(&format!("[{index}]")))
        }),
        _ if original.is_null() || original == false || original == 0 || original == "" => Ok(()),
        _ if decoded.is_null() => Err(DecodeError::Unsupported(String::new())),
        _ => Ok(()),
    }
}

/// Returns whether the service moves. One that has run to completion would run again.
fn check_completion(service: &Candidate<'_>, findings: &mut Findings) -> bool {
    let is_active = service.tasks.iter().any(|task| task.state <= TaskState::Running);
    if service.spec.is_job() && is_active {
        findings.blocker(&service.object, "the job is running", "wait until it has finished");
        return false;
    }

    // Before Docker had jobs, a service that is not restarted was used instead.
    let restart = service.spec.task.as_ref().and_then(|task| task.restart.as_ref());
    let runs_once = restart.is_some_and(|restart| restart.condition() != RestartCondition::Any);
    let has_completed = service.tasks.iter().any(|task| task.state == TaskState::Complete);
    let is_finished = runs_once && has_completed && !is_active && service.replicas() != Some(0);
    if service.spec.is_job() || is_finished {
        let message = "has finished, and does not move because it would run again";
        findings.difference(&service.object, message, "deploy it here when it is next needed");
        return false;
    }
    true
}

fn check_update(service: &Candidate<'_>, findings: &mut Findings) {
    match service.source.update_state {
        Some(UpdateState::Updating | UpdateState::RollbackStarted) => {
            let remedy = "wait until it has finished";
            findings.blocker(&service.object, "an update is in progress on Docker", remedy);
        }
        Some(UpdateState::UpdatePaused | UpdateState::RollbackPaused) => {
            let message = "an update is paused on Docker, but all tasks get the newest spec here";
            findings.difference(&service.object, message, "complete or roll back the update");
        }
        _ => {}
    }
}

/// Removes the constraint that an earlier `migrate undo` has added.
fn remove_pin(spec: &mut ServiceSpec) {
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    let Some(pin) = labels.remove(label::PIN) else { return };
    let Some(placement) = spec.task.as_mut().and_then(|task| task.placement.as_mut()) else {
        return;
    };

    // The user can have specified the same constraint.
    if let Some(index) = placement.constraints.iter().rposition(|constraint| *constraint == pin) {
        placement.constraints.remove(index);
    }
}

/// Fixes the ports that Docker has assigned, because clients know them.
fn keep_assigned_ports(service: &mut Candidate<'_>, findings: &mut Findings) {
    let Some(endpoint) = &mut service.spec.endpoint else { return };
    let mut assigned = service.source.ports.clone();
    assigned.retain(|port| !endpoint.ports.contains(port));

    for requested in endpoint.ports.iter_mut().filter(|port| port.published == 0) {
        match assigned.iter().position(|port| port::is_allocated_for(port, requested)) {
            Some(index) => requested.published = assigned.remove(index).published,
            None => {
                let message = format!("port {} is published on another port", requested.target);
                findings.difference(&service.object, message, "specify the published port");
            }
        }
    }
}

/// Applies the managers' rules that a spec from Docker can violate.
pub fn validate(service: &Candidate<'_>, findings: &mut Findings) {
    let Some(task) = &service.spec.task else { return };
    let mut errors = Vec::new();
    let mut check = |result: Result<(), String>| errors.extend(result.err());

    check(name::validate_service(service.spec.name()).map_err(to_text));
    check(runnable::check(task, service.spec.ports()).map_err(to_text));
    if let Some(driver) = &task.log_driver {
        check(log_driver::check(driver).map_err(to_text));
    }
    if let Some(privileges) = task.container.as_ref().and_then(|spec| spec.privileges.as_ref()) {
        check(privileges.check().map_err(to_text));
    }

    for mount in service.mounts() {
        check(mount::check_options(mount).map_err(to_text));
        let options = mount::check_volume_options(&mount.volume_driver, &mount.volume_driver_opts);
        check(options.map_err(|error| format!("volume {}: {error}", mount.source)));
        for option in &mount.tmpfs_options {
            check(mount::check_tmpfs_option(option).map_err(to_text));
        }
    }

    for port in service.spec.ports().iter().filter(|port| port.protocol() == Protocol::Sctp) {
        errors.push(format!("port {}/sctp: publishing SCTP ports is not supported", port.target));
    }
    for network in &task.networks {
        for key in network.driver_opts.keys().filter(|key| key.starts_with("com.docker.")) {
            errors.push(format!("network {}: option {key} is not supported", network.target));
        }
    }

    for error in errors {
        findings.blocker(&service.object, error, REMOVE_OPTION);
    }
}

fn to_text(error: impl std::error::Error) -> String {
    error.to_string()
}
