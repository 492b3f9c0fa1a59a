//! Service JSON.

use serde_json::{Value, json};
use swarm_api::{
    Endpoint, JobRun, JobStatus, RunState, ScaleEvent, Service, ServiceCounts, UpdateState,
    UpdateStatus,
};

use crate::attachment::Networks;
use crate::time::{rfc3339, rfc3339_or_zero};
use crate::{ObjectBuilder, object_header, spec, to_json_array};

/// Returns Docker's name for an update state, or an empty string if there is no update.
pub fn update_state(state: UpdateState) -> &'static str {
    match state {
        UpdateState::UpdateNone => "",
        UpdateState::Updating => "updating",
        UpdateState::UpdatePaused => "paused",
        UpdateState::UpdateCompleted => "completed",
        UpdateState::RollbackStarted => "rollback_started",
        UpdateState::RollbackPaused => "rollback_paused",
        UpdateState::RollbackCompleted => "rollback_completed",
    }
}

/// Converts a service to the format used by `service inspect` and the service list.
pub fn service(service: &Service, networks: &Networks) -> Value {
    let endpoint = service.endpoint.as_ref().map(|e| endpoint(e, networks));
    object_header(&service.id, service.meta.as_ref())
        .set("Spec", service.spec.as_ref().map(spec::service).unwrap_or_default())
        .set_some("PreviousSpec", service.previous_spec.as_ref().map(spec::service))
        .set("Endpoint", endpoint.unwrap_or_else(|| json!({"Spec": {}})))
        .set_some("UpdateStatus", service.update_status.as_ref().map(update_status))
        .set_some("JobStatus", service.job_status.as_ref().map(job_status))
        .set_non_empty("ScaleEvents", to_json_array(&service.scale_events, scale_event))
        .build()
}

/// Returns the `ServiceStatus` object, which is included in the service list on request.
pub fn status(counts: &ServiceCounts) -> Value {
    json!({
        "RunningTasks": counts.running,
        "DesiredTasks": counts.desired,
        "CompletedTasks": counts.completed,
    })
}

fn scale_event(event: &ScaleEvent) -> Value {
    json!({
        "Timestamp": rfc3339(event.timestamp.as_ref()),
        "From": event.from,
        "To": event.to,
        "Reason": event.reason,
    })
}

/// Converts a job status. `JobIteration` and `LastExecution` are Docker fields; the others are extensions.
fn job_status(status: &JobStatus) -> Value {
    let latest = status.runs.last();
    ObjectBuilder::default()
        .set("JobIteration", json!({"Index": latest.map_or(0, |run| run.iteration)}))
        .set("LastExecution", rfc3339_or_zero(latest.and_then(|run| run.started_at.as_ref())))
        .set_non_empty("NextExecution", rfc3339(status.next_run_at.as_ref()))
        .set_non_empty("Runs", to_json_array(&status.runs, job_run))
        .build()
}

fn job_run(job_run: &JobRun) -> Value {
    ObjectBuilder::default()
        .set("Iteration", job_run.iteration)
        .set("State", run_state(job_run.state()))
        .set_non_empty("StartedAt", rfc3339(job_run.started_at.as_ref()))
        .set_non_empty("FinishedAt", rfc3339(job_run.finished_at.as_ref()))
        .set_non_empty("Message", job_run.message.as_str())
        .set_non_empty("Skipped", job_run.skipped)
        .build()
}

/// Returns `active`, `complete`, `failed` or `replaced`.
pub fn run_state(state: RunState) -> &'static str {
    match state {
        RunState::Active => "active",
        RunState::Complete => "complete",
        RunState::Failed => "failed",
        RunState::Replaced => "replaced",
    }
}

fn endpoint(endpoint: &Endpoint, networks: &Networks) -> Value {
    let addresses = endpoint.virtual_ips.iter().filter_map(|ip| networks.virtual_ip(ip));
    let spec = endpoint.spec.as_ref().map(spec::endpoint);
    ObjectBuilder::default()
        .set("Spec", spec.unwrap_or_else(|| json!({})))
        .set_non_empty("Ports", to_json_array(&endpoint.ports, spec::port))
        .set_non_empty("VirtualIPs", addresses.collect::<Vec<_>>())
        .build()
}

fn update_status(status: &UpdateStatus) -> Value {
    ObjectBuilder::default()
        .set_non_empty("State", update_state(status.state()))
        .set_non_empty("StartedAt", rfc3339(status.started_at.as_ref()))
        .set_non_empty("CompletedAt", rfc3339(status.completed_at.as_ref()))
        .set_non_empty("Message", status.message.as_str())
        .build()
}
