//! The session and assignments streams. Each runs in a separate task that reads the latest view
//! when a change affects the node, so a slow agent receives fewer messages and does not delay other
//! agents.
//!
//! Only the functions that build messages read a view. If the streams held theirs while they wait,
//! the leader would retain a different version of the cluster state for each node.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::MutexGuard;
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::{Assignment, Node, NodeState};
use swarm_raft_store::View;
use swarm_rpc::{AssignmentsMessage, SessionMessage};
use tokio::sync::mpsc;
use tonic::Status;

use crate::assignments::assignment_set::AssignmentSet;
use crate::assignments::cache::AssignmentCache;
use crate::assignments::http::HttpCache;
use crate::assignments::shared_item::KnownDigests;
use crate::assignments::{AssignmentKey, Scope};
use crate::session::Session;
use crate::session::cluster_revert::SentIn;
use crate::session::liveness::{
    RESTART_GRACE, StateChange, heartbeat_period, heartbeat_timeout, update_states,
};
use crate::session::register::session_message;
use crate::{SESSION_INVALID, Shared};

/// Number of messages buffered per agent. A larger buffer would only hold stale messages.
pub(crate) const BUFFER_SIZE: usize = 4;

/// Sends the session message initially and on every change, until the session closes or the agent
/// disconnects.
pub(crate) async fn stream_session(
    shared: Arc<Shared>,
    session: Arc<Session>,
    sender: mpsc::Sender<Result<SessionMessage, Status>>,
) {
    let mut last_sent = None;
    loop {
        let Some(next) = latest_session_message(&shared, &session).await else {
            shared.sessions.close(&session);
            let error = ApiError::NodeRemoved(session.node_id.to_string());
            return send_final_error(&sender, error.into());
        };

        // The node starts its heartbeats when it has the first message.
        if last_sent.is_none() {
            session.reset_deadline(heartbeat_timeout(&shared.store.view()));
        }

        if last_sent.as_ref() != Some(&next) {
            last_sent = Some(next.clone());
            match send_unless_closed(&session, &sender, next).await {
                SendOutcome::Sent => {}
                SendOutcome::Disconnected => return handle_disconnect(&shared, &session).await,
                SendOutcome::SessionClosed => {
                    return send_final_error(&sender, Status::unavailable(SESSION_INVALID));
                }
            }
        }

        tokio::select! {
            () = session.message_changed.notified() => {}
            () = session.closed.cancelled() => {
                return send_final_error(&sender, Status::unavailable(SESSION_INVALID));
            }
            () = sender.closed() => return handle_disconnect(&shared, &session).await,
        }
    }
}

/// Builds the session message. Returns `None` if the node has been removed.
async fn latest_session_message(shared: &Shared, session: &Session) -> Option<SessionMessage> {
    let (view, managers) = {
        let AssignmentCache { peers, .. } = &mut *shared.cache.lock().await;
        let view = shared.store.view();
        peers.advance(&view);
        (view, peers.managers())
    };
    session_message(&view, managers, session)
}

/// Outcome of sending a message.
#[derive(Debug, PartialEq)]
enum SendOutcome {
    Sent,
    Disconnected,
    SessionClosed,
}

/// Sends a message, waiting for buffer space. Returns early if the session closes, so a stuck agent
/// cannot block it.
async fn send_unless_closed<T>(
    session: &Session,
    sender: &mpsc::Sender<Result<T, Status>>,
    message: T,
) -> SendOutcome {
    tokio::select! {
        result = sender.send(Ok(message)) => match result {
            Ok(()) => SendOutcome::Sent,
            Err(_) => SendOutcome::Disconnected,
        },
        () = session.closed.cancelled() => SendOutcome::SessionClosed,
    }
}

/// Sends a final error if the buffer has space. The stream closes either way.
fn send_final_error<T>(sender: &mpsc::Sender<Result<T, Status>>, status: Status) {
    let _ = sender.try_send(Err(status));
}

/// Handles an agent closing its stream. The node is marked disconnected unless it reconnects within
/// one heartbeat period, and down only after its session deadline.
async fn handle_disconnect(shared: &Shared, session: &Session) {
    session.mark_disconnected(RESTART_GRACE, heartbeat_timeout(&shared.store.view()));
    let period = heartbeat_period(&shared.store.view());
    tokio::select! {
        () = session.closed.cancelled() => return,
        () = tokio::time::sleep(period) => {}
    }

    let node_ids = [session.node_id.clone()];
    let is_current = |node_id: &Id<Node>| shared.sessions.find(node_id, &session.id).is_some();
    let change = StateChange {
        to: NodeState::NodeDisconnected,
        message: "session closed by the node",
        pauses_eviction: false,
    };
    if let Err(error) = update_states(shared, &node_ids, change, is_current).await {
        tracing::debug!(%error, "failed to mark node as disconnected");
    }
}

/// Sends the complete assignment set, then incremental updates, until the session closes or the
/// agent disconnects.
pub(crate) async fn stream_assignments(
    shared: Arc<Shared>,
    session: Arc<Session>,
    known: KnownDigests,
    sender: mpsc::Sender<Result<AssignmentsMessage, Status>>,
) {
    let mut assignment_set = AssignmentSet::new(session.version(), &session.node_id);
    let first = complete_message(&shared, &session, known, &mut assignment_set).await;
    let first = with_state_version(&shared, &session, first);
    if send_unless_closed(&session, &sender, first).await != SendOutcome::Sent {
        return send_final_error(&sender, Status::unavailable(SESSION_INVALID));
    }

    loop {
        tokio::select! {
            () = session.assignments_changed.notified() => {}
            () = session.closed.cancelled() => {
                return send_final_error(&sender, Status::unavailable(SESSION_INVALID));
            }
            () = sender.closed() => return,
        }
        let Some(messages) = incremental_messages(&shared, &session, &mut assignment_set).await
        else {
            continue;
        };
        for message in messages {
            let message = with_state_version(&shared, &session, message);
            if send_unless_closed(&session, &sender, message).await != SendOutcome::Sent {
                return send_final_error(&sender, Status::unavailable(SESSION_INVALID));
            }
        }
    }
}

fn with_state_version(
    shared: &Shared,
    session: &Session,
    message: AssignmentsMessage,
) -> AssignmentsMessage {
    let view = shared.store.view();
    let state_version = shared.sent_versions.record(&session.node_id, &view, SentIn::Assignments);
    AssignmentsMessage { state_version, ..message }
}

/// Builds the first message of an assignments stream, which contains the node's complete set.
async fn complete_message(
    shared: &Shared,
    session: &Session,
    known: KnownDigests,
    assignment_set: &mut AssignmentSet,
) -> AssignmentsMessage {
    let mut cache = shared.cache.lock().await;
    // Take the pending changes before reading the view, so that the view includes all of them. The
    // complete set makes their scope irrelevant.
    let (_, last_change) = session.take_pending();
    let view = shared.store.view();

    let mut all = cache.desired(&view, &session.node_id, &Scope::all());
    latest_http(shared).add_assignments(&session.node_id, &Scope::all(), &mut all);

    let first = assignment_set.complete_message(all, &cache.peers, &known);
    session.record_sent(assignment_set.version(), last_change);
    first
}

/// Builds the messages for the changes that are pending for the session, if there are any.
async fn incremental_messages(
    shared: &Shared,
    session: &Session,
    assignment_set: &mut AssignmentSet,
) -> Option<impl Iterator<Item = AssignmentsMessage> + use<>> {
    let mut cache = shared.cache.lock().await;
    let (mut scope, last_change) = session.take_pending();
    if scope.is_empty() {
        return None;
    }

    let view = shared.store.view();
    let mut desired = cache.desired(&view, &session.node_id, &scope);

    // If the node joined or left a network, its endpoints and peer addresses change too, so
    // recompute all assignments. Likewise, a handover must not end before its service is removed.
    let has_other_networks = scope.node_assignments && assignment_set.networks_differ(&desired.own);
    if !scope.all && (has_other_networks || assignment_set.port_handovers_differ(&desired.own)) {
        scope = Scope::all();
        desired = cache.desired(&view, &session.node_id, &scope);
    }
    latest_http(shared).add_assignments(&session.node_id, &scope, &mut desired);

    let messages = assignment_set.incremental_messages(&scope, desired, &mut cache.peers);
    session.record_sent(assignment_set.version(), last_change);
    Some(messages)
}

/// Locks the assignments of the HTTP proxy and advances them to the latest view.
pub(crate) fn latest_http(shared: &Shared) -> MutexGuard<'_, HttpCache> {
    let mut http = shared.http.lock();
    http.advance(&shared.store.view());
    http
}

/// Returns all assignments of the node.
pub fn node_assignments(view: &View, node_id: &Id<Node>) -> BTreeMap<AssignmentKey, Assignment> {
    let scope = Scope::all();
    let mut all = AssignmentCache::default().desired(view, node_id, &scope);

    let mut http = HttpCache::default();
    http.advance(view);
    http.add_assignments(node_id, &scope, &mut all);
    all.into_assignments()
}
