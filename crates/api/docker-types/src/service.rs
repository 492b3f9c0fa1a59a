//! Service JSON.

use swarm_api::{self as api, RunState, UpdateState};

use crate::attachment::{Networks, VirtualIp};
use crate::header::{Header, Version};
use crate::spec::ServiceSpec;
use crate::spec::endpoint::{EndpointSpec, PortConfig};
use crate::time::{rfc3339, rfc3339_or_zero};
use crate::wire::name::{Name, names};
use crate::wire::value::OrEmpty;
use crate::wire::{Mirror, objects};

names! {
    UpdateState as update_state {
        UpdateNone => "",
        Updating => "updating",
        UpdatePaused => "paused",
        UpdateCompleted => "completed",
        RollbackStarted => "rollback_started",
        RollbackPaused => "rollback_paused",
        RollbackCompleted => "rollback_completed",
    }
    RunState as run_state {
        Active => "active", Complete => "complete", Failed => "failed", Replaced => "replaced",
    }
}

objects! {
    /// A service, as returned by `service inspect` and the service list.
    pub struct Service {
        #[serde(flatten)]
        header: Header,
        spec: Option<ServiceSpec>,
        previous_spec: Option<ServiceSpec> [omitempty],
        endpoint: Endpoint,
        update_status: Option<UpdateStatus> [omitempty],
        job_status: Option<JobStatus> [omitempty],
        scale_events: Vec<ScaleEvent> [omitempty],
        auto_update_status: Option<AutoUpdateStatus> [omitempty],
    }

    /// The task counts of a service, which the service list includes on request.
    pub struct ServiceStatus {
        running_tasks: u64,
        desired_tasks: u64,
        completed_tasks: u64,
    }

    /// The allocated ports and virtual IPs of a service.
    pub struct Endpoint {
        spec: OrEmpty<EndpointSpec>,
        ports: Vec<PortConfig> [omitempty],
        virtual_ips: Vec<VirtualIp> as "VirtualIPs" [omitempty],
    }

    /// The progress of an update or rollback.
    pub struct UpdateStatus {
        state: Name<UpdateState> [omitempty],
        started_at: String [omitempty],
        completed_at: String [omitempty],
        message: String [omitempty],
    }

    /// The runs of a job. `JobIteration` and `LastExecution` are Docker fields; the others are
    /// extensions.
    pub struct JobStatus {
        job_iteration: Version,
        last_execution: String,
        next_execution: String [omitempty],
        runs: Vec<JobRun> [omitempty],
    }

    /// One run of a job.
    pub struct JobRun {
        iteration: u64,
        state: Name<RunState>,
        started_at: String [omitempty],
        finished_at: String [omitempty],
        message: String [omitempty],
        skipped: u64 [omitempty],
    }

    /// A change of the replica count by the autoscaler.
    pub struct ScaleEvent {
        timestamp: String,
        from: u64,
        to: u64,
        reason: String,
    }

    /// The result of the automatic image updates of a service.
    pub struct AutoUpdateStatus {
        declared_image: String [omitempty],
        rolled_back_image: String [omitempty],
        updated_at: String [omitempty],
        error: String [omitempty],
    }

    /// The response to the creation or update of a service.
    pub struct ServiceResponse {
        /// Set only for a new service.
        id: String as "ID" [omitempty],
        warnings: Option<Vec<String>>,
    }
}

impl ServiceResponse {
    /// Creates a response. An empty list of warnings is encoded as `null`, like a nil slice in Go.
    /// The Docker CLI prints the warnings of a service as they are, so each gets its prefix here.
    pub fn new(id: String, warnings: Vec<String>) -> Self {
        let lines: Vec<String> =
            warnings.iter().map(|text| swarm_api::text::warning::with_prefix(text)).collect();
        Self { id, warnings: crate::non_empty(lines) }
    }
}

/// Converts a service. `networks` supplies the prefix lengths of its virtual IPs.
pub fn service(service: &api::Service, networks: &Networks) -> Service {
    Service {
        header: Header::new(&service.id, service.meta.as_ref()),
        spec: service.spec.as_ref().map(response_spec),
        previous_spec: service.previous_spec.as_ref().map(response_spec),
        endpoint: service.endpoint.as_ref().map(|api| endpoint(api, networks)).unwrap_or_default(),
        update_status: service.update_status.as_ref().map(update_status),
        job_status: service.job_status.as_ref().map(job_status),
        scale_events: service.scale_events.iter().map(scale_event).collect(),
        auto_update_status: service.auto_update().map(|_| auto_update_status(service)),
    }
}

/// Converts the state of the automatic image updates of a service.
pub fn auto_update_status(service: &api::Service) -> AutoUpdateStatus {
    let last = service.last_auto_update();
    AutoUpdateStatus {
        declared_image: last.map(|last| last.declared_image.clone()).unwrap_or_default(),
        rolled_back_image: service.rolled_back_image().unwrap_or_default().into(),
        updated_at: last.map(|last| rfc3339(last.updated_at.as_ref())).unwrap_or_default(),
        error: service.auto_update_error().unwrap_or_default().into(),
    }
}

/// Converts the task counts of a service.
pub fn status(counts: &api::ServiceCounts) -> ServiceStatus {
    ServiceStatus {
        running_tasks: counts.running,
        desired_tasks: counts.desired,
        completed_tasks: counts.completed,
    }
}

fn endpoint(endpoint: &api::Endpoint, networks: &Networks) -> Endpoint {
    Endpoint {
        spec: OrEmpty { object: Mirror::from_api(&endpoint.spec) },
        ports: Mirror::from_api(&endpoint.ports),
        virtual_ips: endpoint.virtual_ips.iter().filter_map(|ip| networks.virtual_ip(ip)).collect(),
    }
}

fn scale_event(event: &api::ScaleEvent) -> ScaleEvent {
    ScaleEvent {
        timestamp: rfc3339(event.timestamp.as_ref()),
        from: event.from,
        to: event.to,
        reason: event.reason.clone(),
    }
}

fn job_run(run: &api::JobRun) -> JobRun {
    JobRun {
        iteration: run.iteration,
        state: Name(run.state()),
        started_at: rfc3339(run.started_at.as_ref()),
        finished_at: rfc3339(run.finished_at.as_ref()),
        message: run.message.clone(),
        skipped: run.skipped,
    }
}

fn job_status(status: &api::JobStatus) -> JobStatus {
    let latest = status.runs.last();
    JobStatus {
        job_iteration: Version { index: latest.map_or(0, |run| run.iteration) },
        last_execution: rfc3339_or_zero(latest.and_then(|run| run.started_at.as_ref())),
        next_execution: rfc3339(status.next_run_at.as_ref()),
        runs: status.runs.iter().map(job_run).collect(),
    }
}

fn update_status(status: &api::UpdateStatus) -> UpdateStatus {
    UpdateStatus {
        state: Name(status.state()),
        started_at: rfc3339(status.started_at.as_ref()),
        completed_at: rfc3339(status.completed_at.as_ref()),
        message: status.message.clone(),
    }
}

pub(crate) fn response_spec(spec: &api::ServiceSpec) -> ServiceSpec {
    let mut spec = ServiceSpec::from_api(spec);
    if let Some(task) = &mut spec.task_template {
        task.copy_swap_to_resources();
    }
    spec
}
