//! Creates clones and runs rehearsals, for the CLI, the web UI and GitOps. The managers enforce the
//! isolation, and remove whatever an interrupted caller leaves behind; see `docs/design/clones.md`.

mod rehearsal;

use std::time::Duration;

use swarm_api::stack::stack_clone::Scrub;
use swarm_api::{DeployOutcome, DeployResult, StackRevision};
use swarm_rpc::{
    ApplyStackRequest, GetStackRequest, GetStackResponse, RemoveStackRequest, StackResult,
};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

pub use self::rehearsal::{Rehearsal, rehearse};
use crate::log_tail::MAX_READ_TIME;
use crate::{CallError, Client, call};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The step that begins.
#[derive(Debug, Clone, Copy)]
pub enum Step<'a> {
    /// The clone with this name is deployed, after a copy of the data if it is new.
    Copying(&'a str),
    Scrubbing,
    /// The services of this deployment start.
    Starting(&'a StackResult),
    Removing,
}

/// Error for a clone that was not deployed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CloneError {
    #[error(transparent)]
    Call(#[from] CallError),
    /// Contains the reason, followed by the last lines of the log.
    #[error("the clone was removed, because its data was not scrubbed: {0}")]
    Scrub(String),
}

/// Creates or updates the clone of `request`, and waits for its scrub job, but not for its services.
pub async fn create(
    client: &Client,
    request: ApplyStackRequest,
    on_step: &(dyn Fn(Step<'_>) + Sync),
) -> Result<StackResult, CloneError> {
    let name = request.clone_request.as_ref().map(|clone| clone.name.clone()).unwrap_or_default();
    on_step(Step::Copying(&name));
    let mut result = apply(client, request.clone()).await?;

    if get(client, &name).await?.clone_state.is_some_and(|state| state.scrub() == Scrub::Pending) {
        on_step(Step::Scrubbing);
        let outcome = wait_for_outcome(client, &name).await?.outcome.unwrap_or_default();
        if !outcome.result().has_worked() {
            let lines = [vec![describe_failure(&outcome)], log_of(client, &outcome).await].concat();
            on_step(Step::Removing);
            remove(client, &name).await?;
            return Err(CloneError::Scrub(lines.join("\n    ")));
        }

        // Now that the job has completed, the same request adds the routes and the allowances.
        result = apply(client, request).await?;
    }

    on_step(Step::Starting(&result));
    Ok(result)
}

/// Removes the clone `name`, if it exists. The leader deletes its data once its tasks have stopped.
pub async fn remove(client: &Client, name: &str) -> Result<(), CallError> {
    if !exists(client, name).await? {
        return Ok(());
    }
    match call!(client, remove_stack, RemoveStackRequest { stack: name.to_owned(), purge: true }) {
        Err(error) if is_not_found(&error) => Ok(()),
        result => result.map(drop),
    }
}

/// Sends the request without the uploads of a large stack, which would precede the clone.
async fn apply(client: &Client, request: ApplyStackRequest) -> Result<StackResult, CallError> {
    if let Some(Err(error)) = request.spec.as_ref().map(|spec| spec.check_size()) {
        return Err(CallError::Rejected(Status::invalid_argument(error.to_string())));
    }
    Ok(call!(client, apply_stack, request)?.result.unwrap_or_default())
}

async fn get(client: &Client, name: &str) -> Result<GetStackResponse, CallError> {
    call!(client, get_stack, GetStackRequest { stack: name.to_owned(), revision: 0 })
}

async fn exists(client: &Client, name: &str) -> Result<bool, CallError> {
    match get(client, name).await {
        Err(error) if is_not_found(&error) => Ok(false),
        result => result.map(|stack| stack.clone_state.is_some()),
    }
}

fn is_not_found(error: &CallError) -> bool {
    matches!(error, CallError::Rejected(status) if status.code() == Code::NotFound)
}

/// Returns the latest revision of the clone once it has a result. The clone's lifetime limits the wait.
async fn wait_for_outcome(client: &Client, name: &str) -> Result<StackRevision, CallError> {
    loop {
        let latest = get(client, name).await?.revisions.pop().unwrap_or_default();
        if latest.result() != DeployResult::Deploying {
            return Ok(latest);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn describe_failure(outcome: &DeployOutcome) -> String {
    match outcome.reason.as_str() {
        "" => format!("the result is \"{}\"", outcome.result().as_str()),
        reason => reason.to_owned(),
    }
}

/// Returns the last output of the task that has failed, which only supplements the reason.
async fn log_of(client: &Client, outcome: &DeployOutcome) -> Vec<String> {
    client.failure_lines(&outcome.task_id, Instant::now() + MAX_READ_TIME).await.unwrap_or_default()
}
