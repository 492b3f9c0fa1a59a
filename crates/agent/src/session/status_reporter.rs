//! Delivers the statuses of tasks to the managers, in batches. A status that the managers refuse does not hold up the others:
//! it is sent again without its details.

use std::convert::Infallible;
use std::time::Duration;

use swarm_api::dispatcher_client::DispatcherClient;
use swarm_api::{RejectedStatus, TaskState, TaskStatus, TaskStatusUpdate, UpdateTaskStatusRequest};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{CALL_TIMEOUT, timeout_error};
use crate::tasks::report::StatusQueue;

/// Pause before statuses are sent again that the managers could not store yet.
const STORE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Delivers until the session ends, which is always an error.
pub async fn report_statuses(
    reports: &StatusQueue,
    client: DispatcherClient<Channel>,
    session_id: &str,
) -> Result<Infallible, Status> {
    loop {
        let batch = reports.take().await;
        let result = match send(client.clone(), session_id, batch.updates()).await {
            Err(rejection) if is_permanent(&rejection) => {
                send_individually(client.clone(), session_id, batch.updates()).await
            }
            result => result,
        };
        match result {
            Ok(rejected) => batch.complete(rejected),
            // The managers have no room to store them. The session itself still works.
            Err(failure) if failure.code() == Code::Aborted => {
                reports.record_failure(failure.message());
                drop(batch);
                sleep(STORE_RETRY_DELAY).await;
            }
            Err(failure) => {
                reports.record_failure(failure.message());
                return Err(failure);
            }
        }
    }
}

/// Whether sending the same again would end the same way.
fn is_permanent(rejection: &Status) -> bool {
    matches!(rejection.code(), Code::InvalidArgument | Code::OutOfRange | Code::ResourceExhausted)
}

/// Sends each status in a call of its own, and a refused one again without its details. Returns those that were refused even
/// then.
async fn send_individually(
    client: DispatcherClient<Channel>,
    session_id: &str,
    updates: &[TaskStatusUpdate],
) -> Result<Vec<RejectedStatus>, Status> {
    let mut rejected = Vec::new();
    for update in updates {
        let result = send(client.clone(), session_id, std::slice::from_ref(update)).await;
        let result = match result {
            Err(rejection) if is_permanent(&rejection) => {
                let minimal = without_details(update, rejection.message());
                send(client.clone(), session_id, &[minimal]).await
            }
            result => result,
        };
        match result {
            Ok(rejections) => rejected.extend(rejections),
            Err(rejection) if is_permanent(&rejection) => rejected.push(RejectedStatus {
                task_id: update.task_id.clone(),
                reason: rejection.message().to_owned(),
            }),
            Err(failure) => return Err(failure),
        }
    }
    Ok(rejected)
}

/// The state alone, with the reason why the managers refused the rest.
fn without_details(update: &TaskStatusUpdate, rejection: &str) -> TaskStatusUpdate {
    let status = update.status.clone().unwrap_or_default();
    let err = format!("the managers refused what the node said of the task: {rejection}");
    let mut minimal =
        TaskStatus { state: status.state, message: err.clone(), ..TaskStatus::default() };
    if status.state() > TaskState::Running {
        minimal.err = err;
    }
    minimal.truncate_messages();
    TaskStatusUpdate { task_id: update.task_id.clone(), status: Some(minimal) }
}

async fn send(
    mut client: DispatcherClient<Channel>,
    session_id: &str,
    updates: &[TaskStatusUpdate],
) -> Result<Vec<RejectedStatus>, Status> {
    let request =
        UpdateTaskStatusRequest { session_id: session_id.to_owned(), updates: updates.to_vec() };
    let response = timeout(CALL_TIMEOUT, client.update_task_status(request)).await;
    Ok(response.map_err(|_| timeout_error(CALL_TIMEOUT))??.into_inner().rejected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_status_is_reduced_to_state_and_reason() {
        let status = TaskStatus {
            state: TaskState::Failed.into(),
            host_ports: vec![swarm_api::PortConfig::default(); 100_000],
            ..TaskStatus::default()
        };
        let update = TaskStatusUpdate { task_id: "t1".into(), status: Some(status) };
        let rejection = "transaction of 6291983 bytes is too large";
        let minimal = without_details(&update, rejection).status.unwrap();
        assert_eq!(minimal.state(), TaskState::Failed);
        assert!(
            minimal.err.ends_with("6291983 bytes is too large") && minimal.host_ports.is_empty()
        );
    }
}
