//! Restart and update cases, run over simulated time.

use serde::Deserialize;
use serde_json::{Value, json};
use swarm_api::{
    FailureAction, ReplicatedMode, RestartCondition, ServiceSpec, UpdateOrder, UpdateState,
    service_spec,
};

use crate::case::{Case, CaseResult};
use crate::world::{ExitCodeFn, NEW_IMAGE, OLD_IMAGE, SimError, World, default_spec};

/// Simulated time in seconds. Exceeds any delay or monitor period in a case.
const SETTLE_SECS: usize = 120;

pub fn evaluate(case: &Case) -> CaseResult {
    let result = match case.op.as_str() {
        "restart" => RestartCase::deserialize(&case.input).map(|input| input.run()),
        "update" => UpdateCase::deserialize(&case.input).map(|input| input.run()),
        _ => return CaseResult::Unsupported,
    };
    match result {
        Ok(Some(Ok(value))) => CaseResult::Value(value),
        Ok(Some(Err(err))) => CaseResult::rejected(err),
        // Unsupported form of the operation.
        Ok(None) | Err(_) => CaseResult::Unsupported,
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RestartCase {
    policy: String,
    exit: i32,
    #[serde(default)]
    max_attempts: u64,
}

impl RestartCase {
    fn run(&self) -> Option<Result<Value, SimError>> {
        let exit_code: ExitCodeFn = match self.exit {
            0 => |_, _| Some(0),
            _ => |_, _| Some(1),
        };

        let mut spec = default_spec();
        let restart = spec.task.get_or_insert_default().restart.get_or_insert_default();
        restart.set_condition(match self.policy.as_str() {
            "none" => RestartCondition::None,
            "on-failure" => RestartCondition::OnFailure,
            "any" => RestartCondition::Any,
            _ => return None,
        });
        restart.max_attempts = self.max_attempts;
        Some(run_restarts(spec, exit_code))
    }
}

fn run_restarts(spec: ServiceSpec, exit_code: ExitCodeFn) -> Result<Value, SimError> {
    let mut world = World::new(spec, exit_code)?;
    world.advance(SETTLE_SECS)?;
    let restarts = world.started_count().saturating_sub(1);
    Ok(json!({"restarted": restarts > 0, "restarts": restarts}))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UpdateCase {
    #[serde(default = "one")]
    replicas: u64,
    #[serde(default = "one")]
    parallelism: u64,
    #[serde(default)]
    order: String,
    #[serde(default)]
    failure_action: String,
    #[serde(default)]
    max_failure_ratio: f32,
    #[serde(default)]
    new_image_always_fails: bool,
    #[serde(default)]
    new_image_always_fails_after_first: bool,
}

fn one() -> u64 {
    1
}

impl UpdateCase {
    fn run(&self) -> Option<Result<Value, SimError>> {
        let mut spec = default_spec();
        let replicas = self.replicas;
        spec.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas }));

        let update = spec.update.get_or_insert_default();
        update.parallelism = self.parallelism;
        update.max_failure_ratio = self.max_failure_ratio;
        update.set_order(match self.order.as_str() {
            "start-first" => UpdateOrder::StartFirst,
            "stop-first" | "" => UpdateOrder::StopFirst,
            _ => return None,
        });
        update.set_failure_action(match self.failure_action.as_str() {
            "rollback" => FailureAction::FailureRollback,
            "continue" => FailureAction::FailureContinue,
            "pause" | "" => FailureAction::FailurePause,
            _ => return None,
        });

        let exit_code: ExitCodeFn =
            match (self.new_image_always_fails, self.new_image_always_fails_after_first) {
                (true, _) => |_, image| (image == NEW_IMAGE).then_some(1),
                (_, true) => |nth, image| (image == NEW_IMAGE && nth > 1).then_some(1),
                _ => |_, _| None,
            };
        Some(run_update(spec, exit_code))
    }
}

fn run_update(spec: ServiceSpec, exit_code: ExitCodeFn) -> Result<Value, SimError> {
    let mut world = World::new(spec, exit_code)?;
    world.advance(SETTLE_SECS)?;

    // Only the update is observed, not the initial start.
    world.max_running = 0;
    world.update_states.clear();
    world.update_image()?;
    world.advance(SETTLE_SECS * 10)?;

    let image = match world.image().as_str() {
        OLD_IMAGE => "old".to_owned(),
        NEW_IMAGE => "new".to_owned(),
        other => other.to_owned(),
    };
    let states: Vec<&str> = world.update_states.iter().map(|state| state_name(*state)).collect();
    Ok(json!({
        "update_state_sequence": states,
        "final_state": states.last(),
        "final_image": image,
        "max_running_during_update": world.max_running,
    }))
}

fn state_name(state: i32) -> &'static str {
    match UpdateState::try_from(state) {
        Ok(UpdateState::Updating) => "updating",
        Ok(UpdateState::UpdatePaused) => "paused",
        Ok(UpdateState::UpdateCompleted) => "completed",
        Ok(UpdateState::RollbackStarted) => "rollback_started",
        Ok(UpdateState::RollbackPaused) => "rollback_paused",
        Ok(UpdateState::RollbackCompleted) => "rollback_completed",
        Ok(UpdateState::UpdateNone) | Err(_) => "none",
    }
}
