//! Computes the quota usage of objects: the maximum that they can use without another API
//! call.

use std::time::Duration;

use prost::Message;
use swarm_api::service_spec::Mode;
use swarm_api::stack::quota::{Resource, UNLIMITED};
use swarm_api::*;
use swarm_raft_store::View;
use swarm_spec::volume::tmpfs;

/// Tasks with a longer stop grace period are charged to the quota until they exit.
const MAX_UNCHARGED_STOP_GRACE: Duration = Duration::from_secs(60);
/// A step index that is larger than that of any step. `step_tasks` treats it as the last step.
const LAST_CANARY_STEP: u32 = u32::MAX;

/// Amounts of the quota's resources. Sums saturate.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub amounts: StackQuota,
    /// For CPU and memory, the number of tasks that have no limit, or a tmpfs volume without one.
    pub unlimited_tasks: StackQuota,
}

impl Usage {
    /// Returns the amount of a resource.
    pub fn amount(&self, resource: Resource) -> u64 {
        self.amounts.get(resource).unwrap_or(0)
    }

    /// Returns the number of tasks that have no limit for a resource.
    pub fn unlimited(&self, resource: Resource) -> u64 {
        self.unlimited_tasks.get(resource).unwrap_or(0)
    }

    /// Adds the usage of another object.
    pub fn add(&mut self, other: Self) {
        *self = self.combine(other, u64::saturating_add);
    }

    /// Applies `operation` to each pair of corresponding values.
    fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            amounts: StackQuota::from_fn(|resource| {
                Some(operation(self.amount(resource), other.amount(resource)))
            }),
            unlimited_tasks: StackQuota::from_fn(|resource| {
                Some(operation(self.unlimited(resource), other.unlimited(resource)))
            }),
        }
    }

    /// Returns the larger value for each resource.
    fn max(self, other: Self) -> Self {
        self.combine(other, u64::max)
    }

    /// Returns the usage of one object with this spec, which runs no tasks.
    fn from_spec(spec: Option<&impl Message>) -> Self {
        let size_bytes = spec.map(|spec| spec.encoded_len() as u64);
        let amounts = StackQuota { objects: Some(1), size_bytes, ..StackQuota::default() };
        Self { amounts, ..Self::default() }
    }
}

/// An object that counts against its stack's quota.
pub trait QuotaUsage: object::Stored {
    /// Returns the object's quota usage in `view`.
    fn usage(&self, view: &View) -> Usage;
}

impl QuotaUsage for Secret {
    fn usage(&self, _: &View) -> Usage {
        Usage::from_spec(self.spec.as_ref())
    }
}

impl QuotaUsage for Config {
    fn usage(&self, _: &View) -> Usage {
        Usage::from_spec(self.spec.as_ref())
    }
}

/// A revision counts toward the size limit, but not as an object.
impl QuotaUsage for StackManifest {
    fn usage(&self, _: &View) -> Usage {
        let mut usage = Usage::from_spec(Some(self));
        usage.amounts.objects = None;
        usage
    }
}

impl QuotaUsage for Network {
    fn usage(&self, _: &View) -> Usage {
        if self.pending_delete { Usage::default() } else { Usage::from_spec(self.spec.as_ref()) }
    }
}

impl QuotaUsage for Service {
    fn usage(&self, view: &View) -> Usage {
        let mut peak = Usage::default();

        if let Some(spec) = &self.spec {
            peak = spec_usage(view, spec);
        }

        // During a slow or paused update, tasks of an earlier spec keep running. If their limits
        // are larger than the current ones, the difference is added.
        let per_task = task_usage(self.task_spec());
        for task in view.outdated_tasks(self) {
            if task.should_run() && !task.is_terminal() {
                let excess =
                    task_usage(task.spec.as_deref()).combine(per_task, u64::saturating_sub);
                peak.add(excess);
            }
        }

        let Some(previous) = &self.previous_spec else { return peak };
        if may_roll_back(view, self) {
            peak = peak.max(spec_usage(view, previous));
        }

        // During a canary release, scaling up starts tasks of the stable version, so the previous
        // task template can run with the current number of replicas.
        if self.canary.is_some()
            && let Some(spec) = &self.spec
        {
            let scaled_stable = ServiceSpec { task: previous.task.clone(), ..spec.clone() };
            peak = peak.max(spec_usage(view, &scaled_stable));
        }
        peak
    }
}

/// Returns the usage of one task.
pub fn task_usage(spec: Option<&TaskSpec>) -> Usage {
    // For each resource, a task counts with its limit or its reservation, whichever is larger.
    let mut nano_cpus = 0;
    let mut memory_bytes = 0_u64;
    if let Some(requirements) = spec.and_then(|spec| spec.resources.as_ref()) {
        for resources in requirements.limits.iter().chain(&requirements.reservations) {
            nano_cpus = nano_cpus.max(u64::try_from(resources.nano_cpus).unwrap_or(0));
            memory_bytes = memory_bytes.max(u64::try_from(resources.memory_bytes).unwrap_or(0));
        }
    }

    // Tasks on different nodes have separate copies of a volume, so each task counts it.
    for volume_bytes in tmpfs_volumes(spec).filter(|bytes| *bytes != UNLIMITED) {
        memory_bytes = memory_bytes.saturating_add(volume_bytes);
    }

    let amounts = StackQuota {
        replicas: Some(1),
        nano_cpus: Some(nano_cpus),
        memory_bytes: Some(memory_bytes),
        ..StackQuota::default()
    };
    Usage { amounts, ..Usage::default() }
}

/// Returns the memory that each of the task's volumes can hold outside of its memory limit.
fn tmpfs_volumes(spec: Option<&TaskSpec>) -> impl Iterator<Item = u64> {
    let container = spec.and_then(|spec| spec.container.as_ref());
    let mounts = container.into_iter().flat_map(|container| &container.mounts);
    mounts.map(|mount| tmpfs::max_memory(&mount.volume_driver_opts))
}

/// Returns whether a task is stopping with a long grace period. Such a task still uses resources
/// although its service no longer counts it.
pub fn is_lingering(view: &View, task: &Task) -> bool {
    let grace = task.container().and_then(|container| container.stop_grace_period.as_ref());
    grace.is_some_and(|grace| time::to_std(grace) > MAX_UNCHARGED_STOP_GRACE)
        && task.occupies_node()
        && !task.should_run()
        && view.node_of(task).is_some_and(|node| !node.is_down())
}

/// Returns whether a failed update could still trigger an automatic rollback.
pub fn may_roll_back(view: &View, service: &Service) -> bool {
    if service.canary.is_some() {
        return true;
    }

    let config = service.spec.as_ref().and_then(|spec| spec.update.as_ref());
    if config.is_none_or(|config| config.failure_action() != FailureAction::FailureRollback) {
        return false;
    }

    // The spec has changed, but the orchestrator has not started the update yet.
    let is_update_pending =
        service.spec_version != service.previous_spec_version && service.update_status.is_none();
    is_update_pending
        || service.update_state() == UpdateState::Updating
        || view.outdated_tasks(service).any(Task::should_run)
}

/// Returns the usage of a service with this spec at its largest number of tasks.
fn spec_usage(view: &View, spec: &ServiceSpec) -> Usage {
    let node_count = view.count::<Node>().max(1) as u64;
    // `tasks` counts all tasks in the store, and `running` those that use CPU and memory at the
    // same time. They differ for a job, whose completed tasks remain in the store.
    let (tasks, running) = match spec.mode() {
        Mode::Replicated(mode) => {
            let max_replicas =
                mode.replicas.max(spec.autoscale.map_or(0, |autoscale| autoscale.max));
            // The additional tasks of a canary release can run indefinitely.
            let canaries = spec
                .canary
                .as_ref()
                .map(|canary| canary.step_tasks(LAST_CANARY_STEP, max_replicas));
            let tasks = max_replicas.saturating_add(canaries.unwrap_or(0));
            (tasks, tasks)
        }
        Mode::ReplicatedJob(job) => {
            (job.total_completions, job.max_concurrent.min(job.total_completions))
        }
        Mode::Global(_) | Mode::GlobalJob(_) => (node_count, node_count),
    };

    // The service stores the spec once, and so does each task of the current and retained runs.
    let retained_runs =
        spec.schedule.as_ref().map_or(0, |schedule| u64::from(schedule.history_limit));
    let copies_in_tasks = tasks.saturating_mul(retained_runs + 1);
    let spec_copies = copies_in_tasks.saturating_add(1);

    let resources = spec.task.as_ref().and_then(|task| task.resources.clone()).unwrap_or_default();
    let limits = resources.limits.unwrap_or_default();
    let per_task = task_usage(spec.task.as_ref());
    let is_memory_limited = limits.memory_bytes > 0
        && tmpfs_volumes(spec.task.as_ref()).all(|bytes| bytes != UNLIMITED);

    Usage {
        amounts: StackQuota {
            replicas: Some(tasks),
            nano_cpus: Some(per_task.amount(Resource::Cpu).saturating_mul(running)),
            memory_bytes: Some(per_task.amount(Resource::Memory).saturating_mul(running)),
            objects: Some(1),
            size_bytes: Some(spec_copies.saturating_mul(spec.encoded_len() as u64)),
        },
        unlimited_tasks: StackQuota {
            nano_cpus: Some(if limits.nano_cpus > 0 { 0 } else { running }),
            memory_bytes: Some(if is_memory_limited { 0 } else { running }),
            ..StackQuota::default()
        },
    }
}
