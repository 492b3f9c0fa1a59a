//! A dispatcher with fake agents, for tests with paused time.
#![allow(clippy::unwrap_used, reason = "test code")]

use std::time::{Duration, SystemTime};

use swarm_api::id::Id;
use swarm_api::{Node, RejectedStatus, TaskState, TaskStatus, TaskStatusUpdate};
use swarm_ca::Caller;
use swarm_raft_store::Store;
use swarm_rpc::dispatcher_server::Dispatcher as _;
use swarm_rpc::{
    AssignmentsMessage, AssignmentsRequest, HeartbeatRequest, SessionMessage, SessionRequest,
    UpdateTaskStatusRequest,
};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Request, Status};

use super::*;

/// A running dispatcher that stops when dropped.
pub struct TestDispatcher {
    pub dispatcher: Dispatcher,
    pub(crate) _guard: DropGuard,
}

/// Returns a clock that follows Tokio's, starting at the time of a new `World`.
pub fn clock() -> Clock {
    let start = tokio::time::Instant::now();
    Clock::new(move || SystemTime::UNIX_EPOCH + Duration::from_secs(1000) + start.elapsed())
}

pub fn start_dispatcher(store: &Store) -> TestDispatcher {
    start_dispatcher_with_clock(store, clock())
}

pub fn start_dispatcher_with_clock(store: &Store, clock: Clock) -> TestDispatcher {
    let leadership_lost = CancellationToken::new();
    let dispatcher = Dispatcher::with_managers(
        store.clone(),
        Managers::Standalone,
        clock,
        leadership_lost.clone(),
    );
    tokio::spawn(dispatcher.clone().run());
    TestDispatcher { dispatcher, _guard: leadership_lost.drop_guard() }
}

pub fn request_from<T>(node: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let node_id = node.to_owned();
    let cluster_id = "cluster".to_owned();
    let role = swarm_api::NodeRole::Worker;
    request.extensions_mut().insert(Caller::Node { node_id, role, cluster_id });
    request
}

impl TestDispatcher {
    /// Registers a node using its stored description.
    pub async fn open_session(&self, node: &str) -> Agent {
        let view = self.dispatcher.shared.store.view();
        let description = view.get::<Node>(Id::new(node)).and_then(|n| n.description.clone());
        let request =
            request_from(node, SessionRequest { description, ..SessionRequest::default() });
        let mut messages = self.dispatcher.session(request).await.unwrap().into_inner();
        let first_message = messages.next().await.unwrap().unwrap();
        Agent {
            node_id: node.into(),
            session_id: first_message.session_id.clone(),
            first_message,
            messages,
        }
    }

    pub async fn heartbeat(&self, agent: &Agent) -> Result<(), Status> {
        let session_id = agent.session_id.clone();
        let request = request_from(
            &agent.node_id,
            HeartbeatRequest { session_id, ..HeartbeatRequest::default() },
        );
        self.dispatcher.heartbeat(request).await.map(drop)
    }

    pub async fn report_states(
        &self,
        agent: &Agent,
        reports: &[(&str, TaskState)],
    ) -> Result<Vec<RejectedStatus>, Status> {
        let update = |(task, state): &(&str, TaskState)| TaskStatusUpdate {
            task_id: (*task).into(),
            status: Some(TaskStatus { state: (*state).into(), ..TaskStatus::default() }),
        };
        self.send_updates(agent, reports.iter().map(update).collect()).await
    }

    pub async fn send_updates(
        &self,
        agent: &Agent,
        updates: Vec<TaskStatusUpdate>,
    ) -> Result<Vec<RejectedStatus>, Status> {
        let session_id = agent.session_id.clone();
        let request = request_from(&agent.node_id, UpdateTaskStatusRequest { session_id, updates });
        let response = self.dispatcher.update_task_status(request).await?;
        Ok(response.into_inner().rejected)
    }

    pub async fn assignments(
        &self,
        agent: &Agent,
    ) -> ReceiverStream<Result<AssignmentsMessage, Status>> {
        self.resume_assignments(agent, Vec::new()).await
    }

    /// Opens the assignments stream of an agent that has the items with `known_digests`.
    pub async fn resume_assignments(
        &self,
        agent: &Agent,
        known_digests: Vec<u64>,
    ) -> ReceiverStream<Result<AssignmentsMessage, Status>> {
        let session_id = agent.session_id.clone();
        let request =
            request_from(&agent.node_id, AssignmentsRequest { session_id, known_digests });
        self.dispatcher.assignments(request).await.unwrap().into_inner()
    }
}

/// A fake agent with an open session.
pub struct Agent {
    pub node_id: String,
    pub session_id: String,
    pub first_message: SessionMessage,
    pub messages: ReceiverStream<Result<SessionMessage, Status>>,
}

/// Advances time by the given number of seconds.
pub async fn sleep_secs(seconds: f64) {
    let end = tokio::time::Instant::now() + Duration::from_secs_f64(seconds);
    while tokio::time::Instant::now() < end {
        tokio::time::sleep_until(end).await;
    }
}
