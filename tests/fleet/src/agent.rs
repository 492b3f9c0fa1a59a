//! Simulated agent that reports every assigned task as running without starting it.

use std::time::Duration;

use swarm_api::assignment::Item;
use swarm_api::time::to_std;
use swarm_api::{NodeRole, TaskState, TaskStatus, TaskStatusUpdate};
use swarm_ca::Caller;
use swarm_dispatcher::Dispatcher;
use swarm_rpc::dispatcher_server::Dispatcher as _;
use swarm_rpc::{
    AssignmentsMessage, AssignmentsRequest, HeartbeatRequest, SessionRequest,
    UpdateTaskStatusRequest,
};
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

/// Delay before the agent registers again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay for batching status updates, as in the real agent.
const STATUS_BATCH_DELAY: Duration = Duration::from_millis(100);

/// Runs the agent until canceled.
pub async fn run(dispatcher: Dispatcher, node_id: String, cancel: CancellationToken) {
    while !cancel.is_cancelled() {
        if let Some(Err(status)) = cancel.run_until_cancelled(serve(&dispatcher, &node_id)).await
            && !cancel.is_cancelled()
        {
            println!("{node_id} is reconnecting: {}", status.message());
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

fn node_request<T>(node_id: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let caller = Caller::Node {
        node_id: node_id.to_owned(),
        role: NodeRole::Worker,
        cluster_id: crate::CLUSTER_ID.to_owned(),
    };
    request.extensions_mut().insert(caller);
    request
}

async fn serve(dispatcher: &Dispatcher, node_id: &str) -> Result<(), Status> {
    let closed = || Status::unavailable("session closed");
    let session = dispatcher.session(node_request(node_id, SessionRequest::default())).await?;
    let mut session = session.into_inner();
    let session_id = session.next().await.ok_or_else(closed)??.session_id;
    let request = node_request(node_id, AssignmentsRequest { session_id: session_id.clone() });
    let mut assignments = dispatcher.assignments(request).await?.into_inner();

    let mut next_heartbeat = tokio::time::Instant::now();
    let mut updates = Vec::new();
    loop {
        tokio::select! {
            message = assignments.next() => {
                queue_updates(message.ok_or_else(closed)??, &mut updates);
            }
            message = session.next() => drop(message.ok_or_else(closed)??),
            () = tokio::time::sleep_until(next_heartbeat) => {
                let request =
                    HeartbeatRequest { session_id: session_id.clone(), ..Default::default() };
                let response = dispatcher.heartbeat(node_request(node_id, request)).await?;
                let period = response.get_ref().period.as_ref().map_or(RETRY_DELAY, to_std);
                next_heartbeat = tokio::time::Instant::now() + period;
            }
            () = tokio::time::sleep(STATUS_BATCH_DELAY), if !updates.is_empty() => {
                let request = UpdateTaskStatusRequest {
                    session_id: session_id.clone(),
                    updates: std::mem::take(&mut updates),
                };
                dispatcher.update_task_status(node_request(node_id, request)).await?;
            }
        }
    }
}

/// Queues a running status for each newly assigned task in the message.
fn queue_updates(message: AssignmentsMessage, updates: &mut Vec<TaskStatusUpdate>) {
    let items = message.changes.into_iter().filter_map(|change| change.assignment?.item);
    for item in items {
        let Item::Task(task) = item else { continue };
        if task.desired_state() == TaskState::Running && task.state() == TaskState::Assigned {
            let status = TaskStatus { state: TaskState::Running.into(), ..TaskStatus::default() };
            updates.push(TaskStatusUpdate { task_id: task.id, status: Some(status) });
        }
    }
}
