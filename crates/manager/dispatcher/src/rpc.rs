//! The calls that agents make. Each but the registration needs a current session.

use std::sync::Arc;
use std::time::Duration;

use swarm_access::authorize::{calling_node, is_removed};
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::time::{UnixTime, to_proto};
use swarm_api::{Node, RejectedStatus, Task, TaskStatusUpdate};
use swarm_raft_store::StoreError;
use swarm_rpc::{
    AssignmentsMessage, AssignmentsRequest, AwaitDrainedRequest, AwaitDrainedResponse,
    HeartbeatRequest, HeartbeatResponse, NetworksAppliedRequest, NetworksAppliedResponse,
    SessionMessage, SessionRequest, UpdateTaskStatusRequest, UpdateTaskStatusResponse,
    WakeServiceRequest, WakeServiceResponse, dispatcher_server,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::assignments::shared_item::KnownDigests;
use crate::assignments::{drain, stream};
use crate::reports::status::{self, Report};
use crate::reports::traffic::TrafficReport;
use crate::reports::{problems, wake};
use crate::session::cluster_revert::{self, SentIn};
use crate::session::register::{self, Heartbeat};
use crate::session::{Session, lease, liveness, machine};
use crate::{Dispatcher, SESSION_INVALID, usage};

/// Maximum wait for other nodes to stop routing traffic to a task. Agents time out earlier, so this
/// limit only matters for calls whose agent has disconnected.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(12);

impl Dispatcher {
    fn find_session<T>(
        &self,
        request: &Request<T>,
        session_id: &str,
    ) -> Result<Arc<Session>, Status> {
        let node_id = calling_node(request)?;
        let session = self.shared.sessions.find(&node_id, session_id);
        session.ok_or_else(|| Status::unavailable(SESSION_INVALID))
    }

    /// Removes updates for tasks assigned to other nodes and returns them as rejections.
    fn reject_foreign_updates(
        &self,
        node_id: &Id<Node>,
        updates: &mut Vec<TaskStatusUpdate>,
    ) -> Vec<RejectedStatus> {
        let view = self.shared.store.view();
        let foreign = updates.extract_if(.., |update| {
            view.get::<Task>(update.task_id()).is_some_and(|task| task.node_id() != Some(node_id))
        });

        let mut rejected = Vec::new();
        for TaskStatusUpdate { task_id, .. } in foreign {
            let reason = format!("task {task_id} is not assigned to node {node_id}");
            rejected.push(RejectedStatus { task_id, reason });
        }
        rejected
    }
}

/// Returns how far a node's clock is ahead in milliseconds, which is negative if it is behind.
fn skew_ms(sent_at: UnixTime, received_at: UnixTime) -> i64 {
    const NANOS_PER_MILLI: i64 = 1_000_000;
    sent_at.as_nanos().saturating_sub(received_at.as_nanos()) / NANOS_PER_MILLI
}

fn term_expired() -> Status {
    ApiError::Unavailable("the leader's term is over".into()).into()
}

/// Converts the failure to write a status report into the response to the node.
fn write_failure_status(error: StoreError) -> Status {
    match error {
        // The report itself is valid, so the node must retry it instead of dropping it.
        StoreError::InsufficientSpace(_) | StoreError::Rejected(_) => {
            Status::aborted(error.to_string())
        }
        error => ApiError::Store(error).into(),
    }
}

impl dispatcher_server::Dispatcher for Dispatcher {
    type SessionStream = ReceiverStream<Result<SessionMessage, Status>>;
    type AssignmentsStream = ReceiverStream<Result<AssignmentsMessage, Status>>;

    async fn session(
        &self,
        request: Request<SessionRequest>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let node_id = calling_node(&request)?;
        let shared = &self.shared;

        // A registration can watch for a clone for seconds, so one node could hold all permits.
        let _call = shared.registration_throttle.acquire(&node_id).await;
        // Acquired before the session opens, so that its deadline does not run during the wait.
        let _permit = shared.registrations.acquire().await;
        if is_removed(&shared.store.view(), &node_id) {
            return Err(ApiError::NodeRemoved(node_id.into()).into());
        }

        let remote = request.remote_addr().map(|addr| addr.ip());
        let request = request.into_inner();
        let admitted = machine::admit(shared, &node_id, &request, remote).await?;

        // Open the session first; otherwise the node could be marked down right after registering
        // as ready. The node sends no heartbeats before the first message, and if it gives up on a
        // slow registration, it needs time for another attempt.
        let grace = liveness::registration_timeout(&shared.store.view());
        let session = shared.sessions.open(&node_id, remote, &shared.leadership_lost, grace);
        let registration = async {
            register::register(shared, &session, &request, admitted.as_ref()).await?;
            cluster_revert::check(shared, &node_id, request.seen_version).await?;
            Ok::<(), ApiError>(())
        };
        if let Err(error) = registration.await {
            shared.sessions.close(&session);
            return Err(error.into());
        }

        let (sender, receiver) = mpsc::channel(stream::BUFFER_SIZE);
        shared.streams.spawn(stream::stream_session(Arc::clone(shared), session, sender));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        let session = self.find_session(&request, &request.get_ref().session_id)?;
        let view = self.shared.store.view();
        session.record_heartbeat(liveness::heartbeat_timeout(&view));
        register::ensure_ready(&self.shared, &session).await?;
        machine::record_stamp(&self.shared, &session, request.get_ref().disk_stamp).await;

        let request = request.into_inner();
        let now = self.shared.clock.now();
        if let Some(report) = &request.problems {
            problems::record(&session, report, now);
        }
        if let Some(usage) = request.usage {
            self.shared.usage.add_report(&view, &session.node_id, now, usage, request.tasks);
        }

        let mut period = liveness::heartbeat_period(&view);
        let traffic = TrafficReport {
            node_id: &session.node_id,
            session_id: &session.id,
            period,
            entries: &request.http_traffic,
        };
        self.shared.traffic.add_report(&view, &traffic);

        let heartbeat = Heartbeat {
            description: request.description,
            tls: request.tls,
            tunnel_keys: request.tunnel_keys,
            skew_ms: request.sent_at.map(|sent_at| skew_ms(sent_at.into(), now)),
            disk: request.disk,
        };
        *session.skew_ms.lock() = heartbeat.skew_ms;

        match register::record_heartbeat(&self.shared, &session, &heartbeat).await {
            // The heartbeat is still valid; the node resends its description later.
            Err(ApiError::Store(StoreError::InsufficientSpace(error))) => {
                tracing::debug!(%error, "failed to record node description; will retry");
            }
            result => result?,
        }

        // A node that runs a singleton renews its lease with each heartbeat, and may need to send
        // them more often.
        let mut lease = None;
        if session.needs_lease(|| lease::is_needed(&self.shared.store.view(), &session.node_id)) {
            period = period.min(lease::RENEW_INTERVAL);
            lease = lease::grant(&self.shared, &session.node_id).await;
        }

        Ok(Response::new(HeartbeatResponse {
            period: Some(to_proto(period)),
            lease: lease.map(to_proto),
            usage_period: Some(to_proto(usage::sample_interval(&view))),
            version: self.shared.sent_versions.record(&session.node_id, &view, SentIn::Heartbeat),
        }))
    }

    async fn update_task_status(
        &self,
        request: Request<UpdateTaskStatusRequest>,
    ) -> Result<Response<UpdateTaskStatusResponse>, Status> {
        let session = self.find_session(&request, &request.get_ref().session_id)?;
        let node_id = session.node_id.clone();
        let mut updates = request.into_inner().updates;
        let mut rejected = self.reject_foreign_updates(&node_id, &mut updates);
        status::remove_redundant(&self.shared.store.view(), &mut updates);

        let queue_and_wait = async {
            let (reply, write_result) = oneshot::channel();
            let turn = Arc::clone(&session.report_turn).lock_owned().await;
            if !status::advances_state(&self.shared.store.view(), &updates) {
                self.shared.status_throttle.acquire(&node_id).await;
            }
            let memory = self.shared.report_memory.reserve(&updates).await;
            let report = Report { node_id, updates, _memory: memory, _turn: turn, reply };
            self.reports.send(report).await.ok()?;
            write_result.await.ok()
        };

        // The queue outlives `run`, so nothing answers a report that is in it when the term ends.
        let result = self.shared.leadership_lost.run_until_cancelled(queue_and_wait).await;
        let written = result.flatten().ok_or_else(term_expired)?;
        rejected.extend(written.map_err(write_failure_status)?);
        Ok(Response::new(UpdateTaskStatusResponse { rejected }))
    }

    async fn assignments(
        &self,
        request: Request<AssignmentsRequest>,
    ) -> Result<Response<Self::AssignmentsStream>, Status> {
        let session = self.find_session(&request, &request.get_ref().session_id)?;
        let (sender, receiver) = mpsc::channel(stream::BUFFER_SIZE);
        let shared = &self.shared;
        let cancel_token = session.replace_stream();
        let known = KnownDigests::new(request.into_inner().known_digests);
        let stream = stream::stream_assignments(Arc::clone(shared), session, known, sender);
        shared.streams.spawn(cancel_token.run_until_cancelled_owned(stream));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn networks_applied(
        &self,
        request: Request<NetworksAppliedRequest>,
    ) -> Result<Response<NetworksAppliedResponse>, Status> {
        let session = self.find_session(&request, &request.get_ref().session_id)?;
        let request = request.into_inner();
        // The draining tasks are recorded before the version. A drain that is woken by the version
        // then sees the list that belongs to it.
        session.record_draining(request.draining_task_ids);
        session.record_applied(request.version);
        Ok(Response::new(NetworksAppliedResponse {}))
    }

    async fn wake_service(
        &self,
        request: Request<WakeServiceRequest>,
    ) -> Result<Response<WakeServiceResponse>, Status> {
        let session = self.find_session(&request, &request.get_ref().session_id)?;
        wake::wake_service(&self.shared, &session, Id::new(&request.get_ref().service_id)).await?;
        Ok(Response::new(WakeServiceResponse {}))
    }

    async fn await_drained(
        &self,
        request: Request<AwaitDrainedRequest>,
    ) -> Result<Response<AwaitDrainedResponse>, Status> {
        let session = self.find_session(&request, &request.get_ref().session_id)?;
        let drained = drain::wait_drained(&self.shared, &session.node_id, request.get_ref());
        tokio::select! {
            response = drained => Ok(Response::new(response)),
            () = session.closed.cancelled() => Err(Status::unavailable(SESSION_INVALID)),
            () = tokio::time::sleep(DRAIN_TIMEOUT) => {
                Err(Status::deadline_exceeded("timed out waiting to drain the task"))
            }
        }
    }
}
