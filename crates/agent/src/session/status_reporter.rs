//! Sends task statuses to the managers in batches. A rejected status does not block the rest of its
//! batch and is resent without its details.

use std::convert::Infallible;
use std::time::Duration;

use swarm_api::{RejectedStatus, TaskState, TaskStatus, TaskStatusUpdate};
use swarm_rpc::UpdateTaskStatusRequest;
use swarm_rpc::dispatcher_client::DispatcherClient;
use tokio::time::sleep;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{CALL_TIMEOUT, with_timeout};
use crate::tasks::status_queue::StatusQueue;

/// Delay before resending statuses that the managers could not store.
const STORE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Sends status updates until the session fails.
pub async fn report_statuses(
    status_queue: &StatusQueue,
    client: DispatcherClient<Channel>,
    session_id: &str,
) -> Result<Infallible, Status> {
    loop {
        let batch = status_queue.take_batch().await;
        let result = match send(client.clone(), session_id, batch.updates()).await {
            Err(rejection) if is_permanent(&rejection) => {
                // One invalid or oversized status fails the whole call, so find out which it is.
                send_individually(client.clone(), session_id, batch.updates()).await
            }
            result => result,
        };

        match result {
            Ok(rejected) => {
                batch.complete(rejected);
                status_queue.wait_for_burst().await;
            }
            // The managers are out of disk space, but the session is still valid.
            Err(failure) if failure.code() == Code::Aborted => {
                status_queue.record_failure(failure.message());
                // Dropping the batch returns its statuses to the queue.
                drop(batch);
                sleep(STORE_RETRY_DELAY).await;
            }
            Err(failure) => {
                status_queue.record_failure(failure.message());
                return Err(failure);
            }
        }
    }
}

/// Returns whether retrying the same request would fail again.
fn is_permanent(rejection: &Status) -> bool {
    matches!(rejection.code(), Code::InvalidArgument | Code::OutOfRange | Code::ResourceExhausted)
}

/// Sends each status in a separate call, retrying a rejected status without its details. Returns
/// the statuses that were still rejected.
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

/// Reduces an update to its state and the reason for the rejection.
fn without_details(update: &TaskStatusUpdate, rejection: &str) -> TaskStatusUpdate {
    let status = update.status.clone().unwrap_or_default();
    let err = format!("the managers rejected the task status reported by the node: {rejection}");

    let mut minimal =
        TaskStatus { state: status.state, message: err.clone(), ..TaskStatus::default() };
    let has_terminated = status.state() > TaskState::Running;
    if has_terminated {
        minimal.err = err;
        minimal.termination_reason = status.termination_reason;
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
    let response = with_timeout(CALL_TIMEOUT, client.update_task_status(request)).await?;
    Ok(response.into_inner().rejected)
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
