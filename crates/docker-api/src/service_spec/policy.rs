//! Parses the restart, update and rollback policies of a service.

use swarm_api::time::to_proto;
use swarm_api::{FailureAction, RestartCondition, RestartPolicy, UpdateConfig, UpdateOrder};

use crate::error::Result;
use crate::fields::Fields;

pub(super) fn parse_restart(mut policy: Fields) -> Result<RestartPolicy> {
    let conditions = [
        ("any", RestartCondition::Any),
        ("on-failure", RestartCondition::OnFailure),
        ("none", RestartCondition::None),
    ];
    Ok(RestartPolicy {
        condition: policy.one_of("Condition", &conditions)?.into(),
        delay: policy.duration("Delay")?.map(to_proto),
        max_attempts: policy.number("MaxAttempts")?.unwrap_or(0),
        window: policy.duration("Window")?.map(to_proto),
    })
}

pub(super) fn parse_update(mut config: Fields) -> Result<UpdateConfig> {
    let actions = [
        ("pause", FailureAction::FailurePause),
        ("continue", FailureAction::FailureContinue),
        ("rollback", FailureAction::FailureRollback),
    ];
    let orders = [("stop-first", UpdateOrder::StopFirst), ("start-first", UpdateOrder::StartFirst)];
    #[expect(clippy::cast_possible_truncation, reason = "f32 precision is sufficient for a ratio")]
    let max_failure_ratio = config.float("MaxFailureRatio")? as f32;
    Ok(UpdateConfig {
        parallelism: config.number("Parallelism")?.unwrap_or(0),
        delay: config.duration("Delay")?.map(to_proto),
        failure_action: config.one_of("FailureAction", &actions)?.into(),
        // As in Docker, zero selects the default.
        monitor: config.duration("Monitor")?.filter(|monitor| !monitor.is_zero()).map(to_proto),
        max_failure_ratio,
        order: config.one_of("Order", &orders)?.into(),
    })
}
