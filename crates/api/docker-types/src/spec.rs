//! Service spec JSON. Fields are omitted or included exactly as in Docker, and every Docker field
//! is either converted or rejected with an error that names it.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/cluster/convert/service.go>.

pub mod container;
pub mod endpoint;
mod extensions;
pub mod mount;
pub mod privileges;
pub mod route;
mod swap;
pub mod task;

use swarm_api::service_spec::Mode;
use swarm_api::{self as api, Concurrency, DependencyCondition, EndpointMode, FailureAction};
use swarm_api::{CanaryTimeoutAction, LbPolicy, RestartCondition, UpdateOrder, Userns};

use self::endpoint::EndpointSpec;
use self::task::{NetworkAttachmentConfig, TaskSpec};
use crate::wire::decode::{DecodeError, Result};
use crate::wire::name::{Name, names};
use crate::wire::value::{Extension, Nanos, ZeroIsUnset};
use crate::wire::{Mirror, StringMap, objects};

/// The only supported task runtime.
const RUNTIME: &str = "container";

names! {
    CanaryTimeoutAction { Pause => "pause", Rollback => "rollback" }
    Concurrency as concurrency { Forbid => "forbid", Allow => "allow", Replace => "replace" }
    DependencyCondition as dependency_condition {
        ServiceStarted => "service_started",
        ServiceHealthy => "service_healthy",
        ServiceCompleted => "service_completed_successfully",
    }
    EndpointMode as endpoint_mode { Vip => "vip", Dnsrr => "dnsrr" }
    FailureAction as failure_action {
        FailurePause => "pause", FailureContinue => "continue", FailureRollback => "rollback",
    }
    LbPolicy as lb_policy {
        RoundRobin => "round-robin", Random => "random", SourceHash => "source-hash",
    }
    RestartCondition as restart_condition {
        Any => "any", OnFailure => "on-failure", None => "none",
    }
    UpdateOrder as update_order { StopFirst => "stop-first", StartFirst => "start-first" }
}

/// Returns the name of the user namespace mode, or `None` for the default.
pub fn userns_mode(userns: Userns) -> Option<&'static str> {
    (userns != Userns::Default).then(|| api::container::userns::as_str(userns))
}

objects! {
    /// The desired state of a service.
    pub struct ServiceSpec {
        name: String,
        labels: StringMap,
        task_template: Option<TaskSpec>,
        mode: ServiceMode,
        update_config: Option<UpdateConfig> [omitempty],
        rollback_config: Option<UpdateConfig> [omitempty],
        /// The location of the networks in older API versions.
        networks: Vec<NetworkAttachmentConfig> [omitempty],
        endpoint_spec: Option<EndpointSpec> [omitempty],
        canary: Extension<ZeroIsUnset<Canary>> [omitempty],
        schedule: Extension<ZeroIsUnset<Schedule>> [omitempty],
        autoscale: Extension<ZeroIsUnset<Autoscale>> [omitempty],
        auto_update: Extension<ZeroIsUnset<AutoUpdate>> [omitempty],
        depends_on: Extension<Vec<Dependency>> [omitempty],
        priority: Extension<i32> [omitempty],
        routes: Extension<Vec<route::Route>> [omitempty],
        network_policy: Extension<ZeroIsUnset<NetworkPolicy>> [omitempty],
    }

    /// The scheduling mode of a service. At most one field may be set.
    pub struct ServiceMode {
        replicated: Option<Replicated> [omitempty],
        global: Option<Global> [omitempty],
        replicated_job: Option<ReplicatedJob> [omitempty],
        global_job: Option<Global> [omitempty],
    }

    /// The size of a replicated service.
    pub struct Replicated {
        replicas: Option<u64>,
    }

    /// A mode with one task per node.
    pub struct Global {}

    /// The size of a replicated job.
    pub struct ReplicatedJob {
        max_concurrent: Option<u64>,
        total_completions: Option<u64>,
    }

    /// The strategy of an update or rollback.
    pub struct UpdateConfig mirrors api::UpdateConfig {
        parallelism: u64,
        delay: ZeroIsUnset<Nanos> [omitempty],
        failure_action: Name<FailureAction>,
        monitor: ZeroIsUnset<Nanos> [omitempty],
        max_failure_ratio: f64,
        order: Name<UpdateOrder>,
        ready_timeout: Extension<ZeroIsUnset<Nanos>> [omitempty],
    }

    /// The steps and tolerances of canary releases. The tolerances are percentages.
    pub struct Canary mirrors api::CanaryConfig {
        steps: Vec<u32> [omitempty],
        interval: Option<Nanos> [omitempty],
        min_requests: Option<u64> [omitempty],
        max_error_increase: Option<f64> [omitempty],
        max_latency_increase: Option<f64> [omitempty],
        latency_floor: Option<Nanos> [omitempty],
        timeout: Option<Nanos> [omitempty],
        timeout_action: Name<CanaryTimeoutAction>,
    }

    /// The schedule of a recurring job.
    pub struct Schedule mirrors api::Schedule {
        cron: String,
        timezone: String [omitempty],
        concurrency: Name<Concurrency>,
        history_limit: u32 as "History" [omitempty],
        timeout: ZeroIsUnset<Nanos> [omitempty],
    }

    /// The policy for automatic image updates.
    pub struct AutoUpdate mirrors api::AutoUpdate {
        semver: String [omitempty],
        interval: Option<Nanos> [omitempty],
    }

    /// The autoscaling rule of a service.
    pub struct Autoscale mirrors api::Autoscale {
        min: u64,
        max: u64,
        cpu_percent: u32 as "CPUPercent",
        cooldown: Option<Nanos> [omitempty],
        requests_per_second: u32 [omitempty],
        idle: Option<Nanos> [omitempty],
    }

    /// The connections that a service may accept and open. An absent direction is unrestricted.
    pub struct NetworkPolicy mirrors api::NetworkPolicy {
        ingress: Option<NetworkRules> [omitempty],
        egress: Option<NetworkRules> [omitempty],
    }

    /// The rules of one direction, in the syntax of `--allow-ingress`.
    pub struct NetworkRules mirrors api::NetworkRules {
        rules: Vec<String>,
    }

    /// A service that must reach a condition before this one starts.
    pub struct Dependency mirrors api::Dependency {
        service: String,
        condition: Name<DependencyCondition>,
        ordering_only: bool [omitempty],
        restart: bool [omitempty],
    }
}

impl Mirror for f64 {
    type Api = f32;

    /// Widens using the shortest decimal representation, to produce 0.4 rather than
    /// 0.4000000059604645.
    fn from_api(api: &f32) -> Self {
        api.to_string().parse().unwrap_or_default()
    }

    #[expect(clippy::cast_possible_truncation, reason = "f32 precision is sufficient for a ratio")]
    fn into_api(self) -> Result<f32> {
        Ok(self as f32)
    }
}

impl Mirror for ServiceSpec {
    type Api = api::ServiceSpec;

    fn from_api(spec: &api::ServiceSpec) -> Self {
        let mut task_template = spec.task.as_ref().map(TaskSpec::from_api);
        let mut networks = Vec::new();
        if let Some(task) = &mut task_template {
            task.runtime = RUNTIME.into();
            // A client that sent the networks outside the task template gets them back there.
            if spec.legacy_networks {
                networks = std::mem::take(&mut task.networks);
            }
        }

        let api::Annotations { name, labels } = spec.annotations.clone().unwrap_or_default();
        Self {
            name,
            labels,
            networks,
            task_template,
            mode: Mirror::from_api(&spec.mode),
            update_config: Mirror::from_api(&spec.update),
            rollback_config: Mirror::from_api(&spec.rollback),
            endpoint_spec: Mirror::from_api(&spec.endpoint),
            canary: Mirror::from_api(&spec.canary),
            schedule: Mirror::from_api(&spec.schedule),
            autoscale: Mirror::from_api(&spec.autoscale),
            auto_update: Mirror::from_api(&spec.auto_update),
            depends_on: Mirror::from_api(&spec.depends_on),
            priority: Mirror::from_api(&spec.priority),
            routes: Mirror::from_api(&spec.routes),
            network_policy: Mirror::from_api(&spec.network_policy),
        }
    }

    fn into_api(self) -> Result<api::ServiceSpec> {
        let mut task = self.task_template.unwrap_or_default();
        if !matches!(task.runtime.as_str(), "" | RUNTIME) {
            return Err(DecodeError::Unsupported(format!("runtime {}", task.runtime)));
        }

        let Some(container) = &task.container else {
            return Err(DecodeError::Invalid("mismatched Runtime and *Spec fields".into()));
        };
        container.check_references()?;
        task.move_swap_to_cgroup()?;

        let legacy_networks = task.networks.is_empty() && !self.networks.is_empty();
        if legacy_networks {
            task.networks = self.networks;
        }

        let name = if self.name.is_empty() { api::name::random() } else { self.name };
        Ok(api::ServiceSpec {
            annotations: Some(api::Annotations { name, labels: self.labels }),
            task: Some(task.into_api()?),
            mode: self.mode.into_api()?,
            update: self.update_config.into_api()?,
            rollback: self.rollback_config.into_api()?,
            endpoint: self.endpoint_spec.into_api()?,
            canary: self.canary.into_api()?,
            schedule: self.schedule.into_api()?,
            autoscale: self.autoscale.into_api()?,
            auto_update: self.auto_update.into_api()?,
            depends_on: self.depends_on.into_api()?,
            priority: self.priority.into_api()?,
            routes: self.routes.into_api()?,
            network_policy: self.network_policy.into_api()?,
            legacy_networks,
        })
    }
}

impl Mirror for ServiceMode {
    type Api = Option<Mode>;

    fn from_api(api: &Option<Mode>) -> Self {
        let mut json = Self::default();
        match api {
            None => {}
            Some(Mode::Global(_)) => json.global = Some(Global {}),
            Some(Mode::GlobalJob(_)) => json.global_job = Some(Global {}),
            Some(Mode::Replicated(mode)) => {
                json.replicated = Some(Replicated { replicas: Some(mode.replicas) });
            }
            Some(Mode::ReplicatedJob(job)) => {
                json.replicated_job = Some(ReplicatedJob {
                    max_concurrent: Some(job.max_concurrent),
                    total_completions: Some(job.total_completions),
                });
            }
        }
        json
    }

    /// As in Docker, replicas and concurrency default to 1, and total completions default to the
    /// concurrency.
    fn into_api(self) -> Result<Option<Mode>> {
        let mut modes = Vec::new();
        if let Some(Replicated { replicas }) = self.replicated {
            modes.push(Mode::Replicated(api::ReplicatedMode { replicas: replicas.unwrap_or(1) }));
        }
        if self.global.is_some() {
            modes.push(Mode::Global(api::GlobalMode {}));
        }
        if let Some(job) = self.replicated_job {
            let max_concurrent = job.max_concurrent.unwrap_or(1);
            let total_completions = job.total_completions.unwrap_or(max_concurrent);
            modes.push(Mode::ReplicatedJob(api::ReplicatedJobMode {
                max_concurrent,
                total_completions,
            }));
        }
        if self.global_job.is_some() {
            modes.push(Mode::GlobalJob(api::GlobalJobMode {}));
        }

        if modes.len() > 1 {
            return Err(DecodeError::Invalid("must specify only one service mode".into()));
        }
        Ok(modes.pop())
    }
}

#[cfg(test)]
mod tests;
