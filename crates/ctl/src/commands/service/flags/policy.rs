//! Restart, update and rollback options.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use swarm_api::{
    FailureAction, RestartCondition, RestartPolicy, TaskSpec, UpdateConfig, UpdateOrder,
};

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
enum RestartConditionFlag {
    None,
    OnFailure,
    Any,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
enum UpdateFailureAction {
    Pause,
    Continue,
    Rollback,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
enum RollbackFailureAction {
    Pause,
    Continue,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
pub(super) enum OrderFlag {
    StopFirst,
    StartFirst,
}

// Restart options for `service create` and `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct RestartFlags {
    /// Condition under which tasks are restarted (default: any, or none for a scheduled job)
    #[arg(long, value_enum, value_name = "CONDITION")]
    restart_condition: Option<RestartConditionFlag>,
    /// Delay between restart attempts (default: 5s, growing to 30s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    restart_delay: Option<Duration>,
    /// Limit on restart attempts (0 = unlimited)
    #[arg(long, value_name = "N")]
    restart_max_attempts: Option<u64>,
    /// Period over which restart attempts are counted (0s = unbounded)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    restart_window: Option<Duration>,
}

impl RestartFlags {
    /// Applies the specified options to `task`.
    pub fn apply(&self, task: &mut TaskSpec) {
        if *self == Self::default() {
            return;
        }

        let policy: &mut RestartPolicy = task.restart.get_or_insert_default();
        if let Some(condition) = self.restart_condition {
            policy.set_condition(match condition {
                RestartConditionFlag::None => RestartCondition::None,
                RestartConditionFlag::OnFailure => RestartCondition::OnFailure,
                RestartConditionFlag::Any => RestartCondition::Any,
            });
        }
        // A number of attempts asks for restarts, which a scheduled job does not have by default.
        if self.restart_condition.is_none()
            && self.restart_max_attempts.is_some_and(|count| count > 0)
            && policy.condition() == RestartCondition::None
        {
            policy.set_condition(RestartCondition::OnFailure);
        }
        if let Some(delay) = self.restart_delay {
            policy.delay = Some(swarm_api::time::to_proto(delay));
        }
        if let Some(window) = self.restart_window {
            policy.window = Some(swarm_api::time::to_proto(window));
        }
        policy.max_attempts = self.restart_max_attempts.unwrap_or(policy.max_attempts);
    }
}

// Rolling update options.
#[derive(Args, Debug, Default, PartialEq)]
pub struct UpdatePolicyFlags {
    /// Number of tasks to update in parallel (0 = all; default: 1)
    #[arg(long, value_name = "N")]
    update_parallelism: Option<u64>,
    /// Delay between updates (default: 0s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    update_delay: Option<Duration>,
    /// Time to watch each updated task for failures (default: 5s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    update_monitor: Option<Duration>,
    /// Time for an updated task to become ready (default: 2m)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    update_ready_timeout: Option<Duration>,
    /// Action on update failure (default: pause)
    #[arg(long, value_enum, value_name = "ACTION")]
    update_failure_action: Option<UpdateFailureAction>,
    /// Fraction of tasks that may fail in an update, from 0 to 1 (default: 0)
    #[arg(long, value_name = "RATIO", value_parser = parse_ratio)]
    update_max_failure_ratio: Option<f32>,
    /// Update order (default: stop-first, or start-first for a service with routes and no writable
    /// mounts)
    #[arg(long, value_enum, value_name = "ORDER")]
    pub(super) update_order: Option<OrderFlag>,
}

impl UpdatePolicyFlags {
    /// Applies the specified options to `config`.
    pub fn apply(&self, config: &mut Option<UpdateConfig>) {
        let patch = UpdateConfigPatch {
            parallelism: self.update_parallelism,
            delay: self.update_delay,
            monitor: self.update_monitor,
            ready_timeout: self.update_ready_timeout,
            failure_action: self.update_failure_action.map(|action| match action {
                UpdateFailureAction::Pause => FailureAction::FailurePause,
                UpdateFailureAction::Continue => FailureAction::FailureContinue,
                UpdateFailureAction::Rollback => FailureAction::FailureRollback,
            }),
            max_failure_ratio: self.update_max_failure_ratio,
            order: self.update_order,
        };
        patch.apply(config);
    }
}

// Rollback options.
#[derive(Args, Debug, Default, PartialEq)]
pub struct RollbackPolicyFlags {
    /// Number of tasks to roll back in parallel (0 = all; default: 1)
    #[arg(long, value_name = "N")]
    rollback_parallelism: Option<u64>,
    /// Delay between task rollbacks (default: 0s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    rollback_delay: Option<Duration>,
    /// Time to watch each rolled-back task for failures (default: 5s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    rollback_monitor: Option<Duration>,
    /// Time for a rolled-back task to become ready (default: 2m)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    rollback_ready_timeout: Option<Duration>,
    /// Action on rollback failure (default: pause)
    #[arg(long, value_enum, value_name = "ACTION")]
    rollback_failure_action: Option<RollbackFailureAction>,
    /// Fraction of tasks that may fail in a rollback, from 0 to 1 (default: 0)
    #[arg(long, value_name = "RATIO", value_parser = parse_ratio)]
    rollback_max_failure_ratio: Option<f32>,
    /// Rollback order (default: as for --update-order)
    #[arg(long, value_enum, value_name = "ORDER")]
    pub(super) rollback_order: Option<OrderFlag>,
}

impl RollbackPolicyFlags {
    /// Applies the specified options to `config`.
    pub fn apply(&self, config: &mut Option<UpdateConfig>) {
        let patch = UpdateConfigPatch {
            parallelism: self.rollback_parallelism,
            delay: self.rollback_delay,
            monitor: self.rollback_monitor,
            ready_timeout: self.rollback_ready_timeout,
            failure_action: self.rollback_failure_action.map(|action| match action {
                RollbackFailureAction::Pause => FailureAction::FailurePause,
                RollbackFailureAction::Continue => FailureAction::FailureContinue,
            }),
            max_failure_ratio: self.rollback_max_failure_ratio,
            order: self.rollback_order,
        };
        patch.apply(config);
    }
}

/// Optional changes to an `UpdateConfig`, shared by the update and rollback options.
#[derive(Default, PartialEq)]
struct UpdateConfigPatch {
    parallelism: Option<u64>,
    delay: Option<Duration>,
    monitor: Option<Duration>,
    ready_timeout: Option<Duration>,
    failure_action: Option<FailureAction>,
    max_failure_ratio: Option<f32>,
    order: Option<OrderFlag>,
}

impl UpdateConfigPatch {
    fn apply(self, config: &mut Option<UpdateConfig>) {
        if self == Self::default() {
            return;
        }

        // Default to one task at a time; zero would update all tasks simultaneously.
        let config = config
            .get_or_insert_with(|| UpdateConfig { parallelism: 1, ..UpdateConfig::default() });
        config.parallelism = self.parallelism.unwrap_or(config.parallelism);
        if let Some(delay) = self.delay {
            config.delay = Some(swarm_api::time::to_proto(delay));
        }
        if let Some(monitor) = self.monitor {
            config.monitor = Some(swarm_api::time::to_proto(monitor));
        }
        if let Some(timeout) = self.ready_timeout {
            config.ready_timeout = Some(swarm_api::time::to_proto(timeout));
        }
        if let Some(action) = self.failure_action {
            config.failure_action = action.into();
        }
        config.max_failure_ratio = self.max_failure_ratio.unwrap_or(config.max_failure_ratio);
        if let Some(order) = self.order {
            config.set_order(match order {
                OrderFlag::StopFirst => UpdateOrder::StopFirst,
                OrderFlag::StartFirst => UpdateOrder::StartFirst,
            });
        }
    }
}

fn parse_ratio(text: &str) -> Result<f32> {
    match text.parse() {
        Ok(ratio) if (0.0..=1.0).contains(&ratio) => Ok(ratio),
        _ => bail!("expected a number from 0 to 1"),
    }
}
