//! Default values for unset spec fields. Managers write the defaults into `Service.spec`, so its
//! readers need not apply them, and changing a default in a later release does not affect existing
//! services. `Service.submitted_values` records what a Docker client has written.
//!
//! In SwarmKit: <https://github.com/moby/swarmkit/blob/v2.1.2/api/defaults/service.go>.

use std::time::Duration;

use crate::generated::service_spec::Mode;
use crate::generated::{
    ContainerSpec, FileTarget, RestartCondition, ServiceSpec, TaskSpec, UpdateConfig,
};
use crate::time::to_proto;

/// Delay before a terminated task is first replaced, if its policy sets none. It is never stored.
pub const RESTART_DELAY: Duration = Duration::from_secs(5);
/// Time for which a new task is monitored before the update continues.
pub const UPDATE_MONITOR: Duration = Duration::from_secs(5);
/// Time within which a new task must find a node, and then serve its ports and routes.
pub const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of slots updated concurrently.
pub const UPDATE_PARALLELISM: u64 = 1;
/// Time to wait for a container to stop before killing it.
/// Standalone containers have `swarm_engine::DEFAULT_STOP_GRACE_PERIOD`.
pub const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Time after which a lifecycle hook is killed.
pub const HOOK_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum time that tasks wait for a dependency that only orders startup.
pub const DEPENDENCY_WAIT: Duration = Duration::from_secs(30);
/// Minimum interval between autoscaling steps.
pub const AUTOSCALE_COOLDOWN: Duration = Duration::from_secs(60);
/// Number of finished runs retained for a cron job.
pub const JOB_HISTORY: usize = 5;
/// Number of tasks retained per slot, including the current task.
pub const TASK_HISTORY: i64 = 5;
/// File mode of secrets and configs: world-readable inside the container, as in Docker.
pub const FILE_MODE: u32 = 0o444;

/// Number of Raft log entries between snapshots.
pub const SNAPSHOT_INTERVAL: u64 = 10_000;
/// Number of Raft log entries retained after a snapshot for slow followers.
pub const LOG_ENTRIES_FOR_SLOW_FOLLOWERS: u64 = 500;

/// Address pool from which network subnets are allocated.
pub const ADDRESS_POOL: &str = "10.0.0.0/8";

impl ServiceSpec {
    /// Sets all unset fields to their default values.
    pub fn fill_defaults(&mut self) {
        let is_job = self.is_job();
        self.mode = Some(self.mode());
        self.endpoint.get_or_insert_default();
        if let Some(Mode::ReplicatedJob(job)) = &mut self.mode
            && job.max_concurrent == 0
        {
            job.max_concurrent = job.total_completions;
        }

        if let Some(task) = &mut self.task {
            fill_task_defaults(task, is_job, self.schedule.is_some());
        }
        if let Some(canary) = &mut self.canary {
            canary.fill_defaults();
        }

        // Jobs have no rolling updates; changing a job starts a new run.
        if is_job {
            return;
        }
        let order = self.default_update_order().into();
        for config in [&mut self.update, &mut self.rollback] {
            let config = config.get_or_insert_with(|| UpdateConfig {
                parallelism: UPDATE_PARALLELISM,
                order,
                ..Default::default()
            });
            config.monitor.get_or_insert_with(|| to_proto(UPDATE_MONITOR));
            config.delay.get_or_insert_default();
        }
    }
}

fn fill_task_defaults(task: &mut TaskSpec, is_job: bool, is_scheduled: bool) {
    // The delay stays unset, because the default backs off and an explicit delay of 5 s does not.
    let restart = task.restart.get_or_insert_default();
    restart.window.get_or_insert_default();

    // A job task that succeeded must not be restarted. As with cron, a scheduled run is one attempt
    // unless the user has asked for more.
    if is_job && restart.condition() == RestartCondition::Any {
        let runs_once = is_scheduled && restart.max_attempts == 0;
        restart.set_condition(if runs_once {
            RestartCondition::None
        } else {
            RestartCondition::OnFailure
        });
    }

    if let Some(container) = &mut task.container {
        fill_container_defaults(container);
    }
}

fn fill_container_defaults(container: &mut ContainerSpec) {
    container.stop_grace_period.get_or_insert_with(|| to_proto(STOP_GRACE_PERIOD));
    for secret in &mut container.secrets {
        secret.decode_env_target();
        if secret.env.is_none() {
            fill_file_defaults(&mut secret.file, secret.secret_name.clone());
        }
    }
    for config in &mut container.configs {
        fill_file_defaults(&mut config.file, format!("/{}", config.config_name));
    }
}

fn fill_file_defaults(file: &mut Option<FileTarget>, default_name: String) {
    let file = file.get_or_insert_with(|| FileTarget { mode: FILE_MODE, ..FileTarget::default() });
    if file.name.is_empty() {
        file.name = default_name;
    }
    for owner in [&mut file.uid, &mut file.gid] {
        if owner.is_empty() {
            *owner = "0".to_owned();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::{ConfigReference, ReplicatedJobMode, SecretReference};

    #[test]
    fn file_targets_default_to_object_names() {
        let secret = SecretReference { secret_name: "key".into(), ..SecretReference::default() };
        let config = ConfigReference { config_name: "conf".into(), ..ConfigReference::default() };
        let (secrets, configs) = (vec![secret], vec![config]);
        let container = Some(ContainerSpec { secrets, configs, ..ContainerSpec::default() });
        let task = Some(TaskSpec { container, ..TaskSpec::default() });
        let mut spec = ServiceSpec { task, ..ServiceSpec::default() };
        spec.fill_defaults();
        let container = spec.container().unwrap();
        let secret = container.secrets[0].file.as_ref().unwrap();
        assert_eq!((secret.name.as_str(), secret.uid.as_str(), secret.mode), ("key", "0", 0o444));
        assert_eq!(container.configs[0].file.as_ref().unwrap().name, "/conf");
        let filled = spec.clone();
        spec.fill_defaults();
        assert_eq!(spec, filled, "fill_defaults should be idempotent");
    }

    #[test]
    fn job_defaults_restart_on_failure_without_update_config() {
        let mode = ReplicatedJobMode { total_completions: 3, ..ReplicatedJobMode::default() };
        let mode = Some(Mode::ReplicatedJob(mode));
        let task = Some(TaskSpec::default());
        let mut spec = ServiceSpec { mode, task, ..ServiceSpec::default() };
        spec.fill_defaults();
        let Some(Mode::ReplicatedJob(mode)) = spec.mode else { unreachable!() };
        assert_eq!((mode.max_concurrent, spec.update), (3, None));
        let restart = spec.task.unwrap().restart.unwrap();
        assert_eq!(restart.condition(), RestartCondition::OnFailure);
    }
}
