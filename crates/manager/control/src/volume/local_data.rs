//! Reports the data that exists only on the node of a task, outside any managed volume.

use swarm_access::error::ApiError;
use swarm_api::time::UnixTime;
use swarm_api::{Node, NodeAvailability, Service, Task, TaskState};
use swarm_orchestrator::volume::effect::{Change, Data};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;
use swarm_rpc::{ListUnprotectedDataRequest, ListUnprotectedDataResponse};
use swarm_spec::volume::claim;

use super::describe;
use crate::context::ControlContext;

/// Describes the effects that a drain of the node would have on data.
pub async fn list_for_drain(
    context: &ControlContext,
    request: ListUnprotectedDataRequest,
) -> Result<ListUnprotectedDataResponse, ApiError> {
    if request.node.is_empty() {
        return Ok(ListUnprotectedDataResponse::default());
    }

    let view = context.view().await?;
    let mut node = view.resolve::<Node>(&request.node)?.clone();
    node.spec.get_or_insert_default().set_availability(NodeAvailability::Drain);

    let effects = Change::of_node(&view, &node).effects(context.clock.now());
    Ok(ListUnprotectedDataResponse { warnings: effects.iter().map(describe::summary).collect() })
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
        for service in view.all::<Service>().filter(|s| !s.is_job() && !s.is_global()) {
            // The tasks of a service have the same mounts, except during an update.
            let mut tasks = view.tasks_by_service(service.id());
            let running = tasks.find(|t| t.should_run() && t.state() == TaskState::Running);
            let data = running.map(|task| local_data(service, task)).unwrap_or_default();
            if data.is_empty() {
                continue;
            }

            let cause = format!("not moved with its tasks, and not backed up: {}", data.join(", "));
            let remedy = "if the data matters, keep it in a named volume with x-backup";
            report.add(&DATA_UNPROTECTED, Object::of(service), cause, remedy);
        }
    }
}

/// Describes the host directories and the unmanaged volumes that the task writes to.
fn local_data(service: &Service, task: &Task) -> Vec<String> {
    let Some(spec) = task.spec.as_deref() else { return Vec::new() };
    let claims = claim::claims(service, spec, task.slot);

    let mut found = Vec::new();
    let mounts = spec.container.iter().flat_map(|container| &container.mounts);
    for mount in mounts.filter(|mount| !mount.read_only) {
        let Some(data) = Data::of(service, mount, task.slot) else { continue };
        let is_local = match &data {
            Data::Directory(_) | Data::Anonymous(_) => true,
            Data::Volume(name) => {
                claims.iter().any(|claim| claim.name == *name)
                    && task.volumes.iter().all(|binding| binding.name != *name)
            }
        };
        if is_local {
            found.push(data.to_string());
        }
    }
    found
}
