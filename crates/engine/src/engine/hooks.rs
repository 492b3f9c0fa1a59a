//! Lifecycle hooks. The shim runs each hook at most once and records its outcome, so these
//! operations can be interrupted and repeated, also by another daemon.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::client::{CallError, Response, ShimCall};
use super::{ContainerEntry, Engine};
use crate::wire::{HookFailure, HookOutcome, LifecycleHook, Request};
use crate::{EngineError, Phase};

const POST_START: &str = "post_start";
const PRE_STOP: &str = "pre_stop";
/// Time beyond a hook's timeout for the shim to kill it and respond.
const RESPONSE_MARGIN: Duration = Duration::from_secs(2);
/// Time that a container has to handle its stop signal if the hooks used up the grace period.
/// Matches Kubernetes.
const MIN_SIGNAL_PERIOD: Duration = Duration::from_secs(2);

/// Error returned for a hook that failed. The hook's output is in the container's log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} hook {} failed: {failure}", .hook.kind, .hook.number)]
pub struct HookError {
    hook: HookId,
    failure: HookFailure,
}

/// Identifies one of a container's hooks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct HookId {
    kind: &'static str,
    /// Position in the list, starting at 1.
    number: usize,
}

impl HookId {
    fn file_name(self) -> String {
        format!("{}-{}", self.kind, self.number)
    }

    fn to_result(self, outcome: HookOutcome) -> Result<(), HookError> {
        match outcome.failure {
            Some(failure) => Err(HookError { hook: self, failure }),
            None => Ok(()),
        }
    }
}

impl Engine {
    /// Runs the post-start hooks in order until one fails. Calls `on_start` with the number of each
    /// hook.
    pub async fn run_post_start(
        &self,
        id: &str,
        on_start: impl Fn(usize),
    ) -> Result<Result<(), HookError>, EngineError> {
        let entry = self.find_entry(id)?;
        let record = entry.record();
        for (number, hook) in (1..).zip(&record.spec.post_start) {
            on_start(number);
            let id = HookId { kind: POST_START, number };
            if let Err(error) = self.run_hook(&entry, id, hook.clone()).await {
                return Ok(Err(error));
            }
        }
        Ok(Ok(()))
    }

    /// Returns the error of the pre-stop hook that failed when the container was stopped, if any.
    pub async fn pre_stop_error(&self, id: &str) -> Option<HookError> {
        let entry = self.find_entry(id).ok()?;
        let count = entry.record().spec.pre_stop.len();
        for number in 1..=count {
            let id = HookId { kind: PRE_STOP, number };
            if let Err(error) = id.to_result(self.recorded_outcome(&entry, id).await?) {
                return Some(error);
            }
        }
        None
    }

    /// Runs the pre-stop hooks in order until one fails, within `grace_period`. Returns the time
    /// that remains for the stop signal.
    pub(super) async fn run_pre_stop(
        &self,
        entry: &ContainerEntry,
        grace_period: Duration,
    ) -> Duration {
        let record = entry.record();
        // A paused container cannot run commands.
        if record.spec.pre_stop.is_empty() || self.unpause_if_paused(entry).await.is_err() {
            return grace_period;
        }

        let start = Instant::now();
        for (number, hook) in (1..).zip(&record.spec.pre_stop) {
            let timeout = hook.timeout.min(remaining_time(grace_period, start));
            let hook = LifecycleHook { timeout, ..hook.clone() };
            if let Err(error) = self.run_hook(entry, HookId { kind: PRE_STOP, number }, hook).await
            {
                tracing::warn!(
                    container = record.name,
                    hook = number,
                    reason = %error.failure,
                    "pre-stop hook failed"
                );
                break;
            }
        }

        remaining_time(grace_period, start).max(MIN_SIGNAL_PERIOD.min(grace_period))
    }

    async fn run_hook(
        &self,
        entry: &ContainerEntry,
        id: HookId,
        hook: LifecycleHook,
    ) -> Result<(), HookError> {
        let limit = hook.timeout;
        let call = self.request_hook(entry, Request::Hook { name: id.file_name(), hook });
        let failure = match timeout(limit.saturating_add(RESPONSE_MARGIN), call).await {
            Ok(Ok(outcome)) => return id.to_result(outcome),
            Ok(Err(_)) if *entry.phase.borrow() != Phase::Running => {
                HookFailure::NotRun("the container has exited".to_owned())
            }
            Ok(Err(error)) => HookFailure::NotRun(error.to_string()),
            Err(_) => HookFailure::TimedOut(limit),
        };

        // The shim exits with its container, possibly after it has run the hook for another daemon.
        let recorded = self.recorded_outcome(entry, id).await;
        let unknown = HookOutcome { failure: Some(failure) };
        id.to_result(recorded.unwrap_or(unknown))
    }

    async fn request_hook(
        &self,
        entry: &ContainerEntry,
        request: Request,
    ) -> Result<HookOutcome, CallError> {
        let mut call = ShimCall::open(&self.run_dir(&entry.id), &request).await?;
        let Response::Stdout(json) = call.next_response().await? else {
            return Err(std::io::Error::other("unexpected response").into());
        };
        serde_json::from_slice(&json).map_err(|error| CallError::Disconnected(error.into()))
    }

    async fn recorded_outcome(&self, entry: &ContainerEntry, id: HookId) -> Option<HookOutcome> {
        let json = tokio::fs::read(self.run_dir(&entry.id).join(id.file_name())).await.ok()?;
        serde_json::from_slice(&json).ok()
    }
}

/// Returns the rest of a period that began at `start`. Tenths of a second are precise enough, and
/// keep the timeout in an error readable.
fn remaining_time(period: Duration, start: Instant) -> Duration {
    let elapsed = Duration::from_millis(start.elapsed().as_millis() as u64 / 100 * 100);
    period.saturating_sub(elapsed)
}
