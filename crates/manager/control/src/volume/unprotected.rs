//! Data that a task leaves behind when it is replaced or moved, because it is not in a managed
//! volume. Deployments, simulations, drains and `doctor` all name it with these rules.

use std::collections::BTreeSet;
use std::path::Path;

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::sanitize::escape_single_line;
use swarm_api::time::UnixTime;
use swarm_api::{Mount, Node, Service, Task, TaskSpec, TaskState, mount};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;
use swarm_rpc::{ListUnprotectedDataRequest, ListUnprotectedDataResponse};
use swarm_spec::volume::claim;

use crate::context::ControlContext;

/// Host directories that give access to the host instead of storing data.
const SYSTEM_DIRS: [&str; 6] = ["/dev", "/etc", "/proc", "/run", "/sys", "/var/run"];

/// Describes the data that a drain of the node leaves behind, and the image volumes of new
/// services.
pub async fn list(
    context: &ControlContext,
    request: ListUnprotectedDataRequest,
) -> Result<ListUnprotectedDataResponse, ApiError> {
    let view = context.view().await?;
    let mut warnings = BTreeSet::new();

    if !request.node.is_empty() {
        let node = view.resolve::<Node>(&request.node)?;
        warnings.extend(drain_warnings(&view, node));
    }

    for id in &request.service_ids {
        if let Some(service) = view.get::<Service>(Id::new(id))
            && service.previous_spec.is_none()
        {
            warnings.extend(image_volume_warnings(&view, service));
        }
    }
    Ok(ListUnprotectedDataResponse { warnings: warnings.into_iter().collect() })
}

fn drain_warnings(view: &View, node: &Node) -> Vec<String> {
    let mut warnings = Vec::new();
    for task in view.tasks_by_node(node.id()).filter(|task| task.should_run()) {
        let Some(service) = view.get::<Service>(task.service_id()) else { continue };
        let data = left_behind(service, task);
        if !data.is_empty() {
            warnings.push(format!(
                "service {} leaves data behind on node {}: {}",
                service.name(),
                node.hostname(),
                data.join(", ")
            ));
        }
    }
    warnings
}

/// Describes the data that stays on the task's node if the task moves.
fn left_behind(service: &Service, task: &Task) -> Vec<String> {
    let Some(spec) = task.spec.as_deref() else { return Vec::new() };
    if service.is_global() || task.is_terminal() {
        return Vec::new();
    }

    let mut data = host_paths(spec);
    data.extend(image_volumes(task, spec));
    data.extend(anonymous_volumes(spec));
    for claim in claim::claims(service, spec, task.slot) {
        let is_bound = task.volumes.iter().any(|binding| binding.name == claim.name);
        if !is_bound && !claim.mount.read_only {
            data.push(format!("volume {}", claim.name));
        }
    }
    data
}

const DATA_UNPROTECTED: Kind = Kind::new(
    "data-unprotected",
    Severity::Note,
    "A service writes to data that is not in a managed volume.",
);

/// Reports the services whose data is neither moved with their tasks nor backed up.
pub struct UnprotectedData;

impl Check<View> for UnprotectedData {
    fn kinds(&self) -> &'static [Kind] {
        &[DATA_UNPROTECTED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for service in view.all::<Service>().filter(|service| !service.is_job()) {
            // The tasks of a service have the same mounts, except during an update.
            let mut tasks = view.tasks_by_service(service.id());
            let running = tasks.find(|t| t.should_run() && t.state() == TaskState::Running);
            let data = running.map(|task| left_behind(service, task)).unwrap_or_default();
            if data.is_empty() {
                continue;
            }

            let cause = format!("not moved with its tasks, and not backed up: {}", data.join(", "));
            let remedy = "if the data matters, keep it in a named volume with x-backup";
            report.add(&DATA_UNPROTECTED, Object::of(service), cause, remedy);
        }
    }
}

/// Warns about the image volumes of the service's live tasks that its spec does not cover.
pub fn image_volume_warnings(view: &View, service: &Service) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    let Some(spec) = service.task_spec().filter(|_| !service.is_job()) else { return warnings };

    for task in view.tasks_by_service(service.id()).filter(|task| task.should_run()) {
        for volume in image_volumes(task, spec) {
            warnings.insert(starts_empty_warning(service, &volume));
        }
    }
    warnings
}

/// Warns about the anonymous volumes in the service's spec, such as `volumes: ["/data"]`.
pub fn anonymous_volume_warnings(service: &Service) -> Vec<String> {
    let Some(spec) = service.task_spec().filter(|_| !service.is_job()) else { return Vec::new() };
    anonymous_volumes(spec).iter().map(|volume| starts_empty_warning(service, volume)).collect()
}

fn starts_empty_warning(service: &Service, volume: &str) -> String {
    format!(
        "service {}: {volume} starts empty whenever a task is replaced: to keep its data, mount a \
         named volume at exactly that path",
        service.name()
    )
}

/// Describes the writable anonymous volumes that `spec` mounts, such as `anonymous volume /data`.
pub fn anonymous_volumes(spec: &TaskSpec) -> Vec<String> {
    let mut volumes = Vec::new();
    for mount in mounts(spec).iter().filter(|mount| !mount.read_only) {
        // With driver options, the data is remote, for example on an NFS server.
        if mount.r#type() == mount::Type::Volume
            && mount.source.is_empty()
            && mount.volume_driver_opts.is_empty()
        {
            volumes.push(format!("anonymous volume {}", mount.target));
        }
    }
    volumes
}

/// Describes the image volumes of `task` at which `spec` mounts nothing, such as
/// `image volume /data`.
pub fn image_volumes(task: &Task, spec: &TaskSpec) -> Vec<String> {
    let status = task.status.as_ref().and_then(|status| status.container.as_ref());
    let mut volumes = Vec::new();
    for path in status.into_iter().flat_map(|container| &container.image_volumes) {
        if !mounts(spec).iter().any(|mount| Path::new(&mount.target) == Path::new(path)) {
            volumes.push(format!("image volume {}", escape_single_line(path)));
        }
    }
    volumes
}

/// Describes the writable host paths that `spec` mounts, such as `bind mount /srv/data`.
pub fn host_paths(spec: &TaskSpec) -> Vec<String> {
    let mut paths = Vec::new();
    for mount in mounts(spec).iter().filter(|mount| !mount.read_only) {
        if mount.r#type() == mount::Type::Bind && may_hold_data(&mount.source) {
            paths.push(format!("bind mount {}", mount.source));
        } else if is_bind_volume(mount) {
            paths.push(format!("host directory of volume {}", mount.source));
        }
    }
    paths
}

fn mounts(spec: &TaskSpec) -> &[Mount] {
    spec.container.as_ref().map_or(&[], |container| &container.mounts)
}

fn may_hold_data(source: &str) -> bool {
    !source.ends_with(".sock") && !SYSTEM_DIRS.iter().any(|dir| Path::new(source).starts_with(dir))
}

/// Returns whether the mount is a local volume with the option `o=bind` or `o=rbind`.
fn is_bind_volume(mount: &Mount) -> bool {
    let options = mount.volume_driver_opts.get("o").map_or("", String::as_str);
    mount::is_local_driver(&mount.volume_driver)
        && options.split(',').any(|option| matches!(option, "bind" | "rbind"))
}
