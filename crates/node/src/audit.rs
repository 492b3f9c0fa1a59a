//! Audits the RPCs that this node serves locally and reports the events to the managers.
//!
//! Events are queued while no manager is reachable. A node outside a cluster has no audit log and
//! discards them.

use std::time::{Duration, SystemTime};

use swarm_access::audit::{PendingEvent, Recorder};
use swarm_access::authorize::{Effect, effect};
use swarm_agent::session_state::{Connection, SessionState};
use swarm_api::AuditEvent;
use swarm_ca::Caller;
use swarm_rpc::ReportAuditEventsRequest;
use swarm_rpc::audit_client::AuditClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

/// Interval between reports, and between retries.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of one report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for reporting an event before its call is served. Short, because a node must be able to
/// leave even if no manager is reachable.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for a session to become available. `init`, `join` and `unlock` may return before the
/// session starts.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The node's queue of audit events. Clones share it.
#[derive(Clone)]
pub struct NodeAudit {
    recorder: Recorder,
    session: watch::Receiver<SessionState>,
}

impl NodeAudit {
    /// Creates an empty queue. [`Self::run`] reports its events.
    pub fn new(session: watch::Receiver<SessionState>) -> Self {
        Self { recorder: Recorder::default(), session }
    }

    /// Queues an event. Never blocks.
    pub fn record(&self, event: AuditEvent) {
        self.recorder.record(event);
    }

    /// Starts an audit event for a call to a node-local service, if the call's rule requires
    /// auditing.
    pub async fn begin(&self, request: &mut Request<Body>) -> Option<PendingEvent> {
        match effect(request.uri().path())? {
            Effect::Audited => Some(self.new_pending_event(request)),
            Effect::AuditedBeforeCall => {
                // Dropping a pending event queues it.
                drop(self.new_pending_event(request));
                let connection = self.session.borrow().connection.clone()?;
                self.report_batch(connection, FLUSH_TIMEOUT).await;
                None
            }
            Effect::ReadOnly | Effect::Tunnel | Effect::Protocol => None,
        }
    }

    /// Records that a client's call to a node-local service was denied.
    pub fn record_denial(&self, request: &mut Request<Body>, denial: &Status) {
        self.new_pending_event(request).fail(denial);
    }

    fn new_pending_event(&self, request: &mut Request<Body>) -> PendingEvent {
        let session = self.session.borrow();

        // For local root calls, the managers fill in the node and the user name.
        let user = match request.extensions().get() {
            Some(Caller::Client { client_id }) => {
                match session.find_api_client(|client| client.id == *client_id) {
                    Some(client) => client.name.clone(),
                    None => client_id.clone(),
                }
            }
            _ => String::new(),
        };

        // The object defaults to the node itself.
        let node = session.message.as_ref().and_then(|message| message.node.as_ref());
        let object = match node {
            Some(node) => format!("node {}", node.hostname()),
            None => "node".to_owned(),
        };

        let origin = AuditEvent { user, object, ..AuditEvent::default() };
        self.recorder.begin(request, origin, SystemTime::now().into())
    }

    /// Reports events until dropped.
    pub async fn run(mut self) {
        loop {
            self.recorder.wait_for_events().await;

            let connected = self.session.wait_for(|state| state.connection.is_some());
            let _ = timeout(SESSION_TIMEOUT, connected).await;

            let state = self.session.borrow().clone();
            if let Some(connection) = state.connection {
                let is_accepted = self.report_batch(connection, REPORT_TIMEOUT).await;
                if is_accepted && self.recorder.has_full_batch() {
                    continue;
                }
            } else if state.message.is_none() {
                // The node is not in a cluster, so there is no audit log: discard the events.
                while !self.recorder.take_batch().0.is_empty() {}
            }

            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Reports one batch. Requeues the batch and returns `false` if no manager accepted it within
    /// `time_limit`.
    async fn report_batch(&self, connection: Connection, time_limit: Duration) -> bool {
        let (events, dropped) = self.recorder.take_batch();
        let request = ReportAuditEventsRequest { events: events.clone(), dropped };
        let mut client = AuditClient::new(connection.channel);
        let result = timeout(time_limit, client.report_audit_events(request)).await;

        let is_accepted = matches!(result, Ok(Ok(_)));
        if !is_accepted {
            tracing::debug!(?result, "failed to report audit events");
            self.recorder.requeue(events, dropped);
        }
        is_accepted
    }
}
