//! The audit event of one gRPC call, from the request to the response. Managers and node-local
//! services both use it.

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{AuditEvent, Node};
use swarm_ca::Caller;
use swarm_raft_store::View;
use swarm_rpc::audit::{OUTCOME_DONE, OUTCOME_UNKNOWN, ObjectName};
use tonic::transport::server::TcpConnectInfo;
use tonic::{Code, Status};

use super::{ForwardedBy, Recorder};

/// User name of a caller without a certificate.
pub(super) const ANONYMOUS: &str = "anonymous";

/// Request extension with the user name under which the call is audited.
#[derive(Clone)]
pub struct CallerName(pub String);

/// Audit event for a call in progress. Recorded exactly once, on drop. The outcome is unknown
/// unless [`Self::finish`] or [`Self::fail`] is called.
pub struct PendingEvent {
    recorder: Recorder,
    event: AuditEvent,
    object: ObjectName,
    is_anonymous: bool,
}

impl PendingEvent {
    /// Records the event with the status of `response`.
    pub fn finish<B>(mut self, response: &http::Response<B>) {
        // gRPC reports a handler's error in the response headers.
        match Status::from_header_map(response.headers()).filter(|s| s.code() != Code::Ok) {
            Some(status) => self.fail(&status),
            None => self.event.outcome = OUTCOME_DONE.into(),
        }
    }

    /// Records the event of a call that failed or was denied.
    pub fn fail(mut self, status: &Status) {
        self.event.outcome = format!("{:?}", status.code());
    }
}

impl Drop for PendingEvent {
    fn drop(&mut self) {
        let mut event = std::mem::take(&mut self.event);
        if !self.object.get().is_empty() {
            self.object.get().clone_into(&mut event.object);
        }

        if let Some(user) = self.object.user() {
            user.clone_into(&mut event.user);
        }

        // Unauthenticated peers must not cause writes. The handler sets the object name only after
        // accepting the peer's token.
        if !self.is_anonymous || !event.object.is_empty() {
            self.recorder.record(event);
        }
    }
}

impl Recorder {
    /// Starts the event of a call received at `now`. `origin` supplies the user and the node.
    pub fn begin<B>(
        &self,
        request: &mut http::Request<B>,
        origin: AuditEvent,
        now: UnixTime,
    ) -> PendingEvent {
        let object = ObjectName::default();
        let extensions = request.extensions_mut();
        extensions.insert(object.clone());
        extensions.insert(CallerName(origin.user.clone()));

        let is_anonymous = matches!(extensions.get(), None | Some(Caller::Anonymous));
        let remote = extensions.get::<TcpConnectInfo>().and_then(|info| info.remote_addr);
        let event = AuditEvent {
            timestamp: Some(now.into()),
            source_addr: remote
                .map(|remote| remote.ip().to_canonical().to_string())
                .unwrap_or_default(),
            action: action_name(request.uri().path()),
            outcome: OUTCOME_UNKNOWN.into(),
            ..origin
        };
        PendingEvent { recorder: self.clone(), event, object, is_anonymous }
    }

    /// Returns an event with only the caller and the manager that received the call, which may have
    /// forwarded it.
    pub fn caller_event(&self, view: &View, extensions: &http::Extensions) -> AuditEvent {
        let manager_id = match extensions.get::<ForwardedBy>() {
            Some(ForwardedBy(id)) => id,
            None => &self.0.node_id,
        };
        let node = node_name(view, Id::new(manager_id)).to_owned();

        let user = match extensions.get::<Caller>().unwrap_or(&Caller::Anonymous) {
            Caller::Local => format!("root@{node}"),
            Caller::Node { node_id, .. } => format!("node@{}", node_name(view, Id::new(node_id))),
            Caller::Client { client_id } => {
                view.client(client_id).map_or(client_id, |client| &client.name).clone()
            }
            Caller::Anonymous => ANONYMOUS.into(),
        };
        AuditEvent { user, node, ..AuditEvent::default() }
    }
}

/// Returns the name of a node, or its ID if it is not stored.
fn node_name<'a>(view: &'a View, id: &'a Id<Node>) -> &'a str {
    view.get::<Node>(id).map_or(id.as_str(), Node::trusted_name)
}

/// Returns the method name of `path` in snake case, such as `create_service`.
fn action_name(path: &str) -> String {
    let mut action = String::new();
    for ch in path.rsplit('/').next().unwrap_or_default().chars() {
        if ch.is_ascii_uppercase() && !action.is_empty() {
            action.push('_');
        }
        action.push(ch.to_ascii_lowercase());
    }
    action
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(recorder: &Recorder, caller: Caller) -> (PendingEvent, ObjectName) {
        let request = http::Request::post("/swarm.v1.Secrets/RemoveSecret").extension(caller);
        let mut request = request.body(()).unwrap();
        let event = recorder.begin(&mut request, AuditEvent::default(), UnixTime::EPOCH);
        (event, request.extensions_mut().remove().unwrap())
    }

    #[test]
    fn sign_in_is_attributed_to_its_user() {
        let recorder = Recorder::default();
        let (event, object) = begin(&recorder, Caller::Anonymous);
        object.set("user ann".into());
        object.set_user("ann".into());
        event.finish(&http::Response::new(()));
        assert_eq!(recorder.take_batch().0[0].user, "ann");
    }

    #[test]
    fn records_each_call_exactly_once() {
        let recorder = Recorder::default();
        let (event, object) = begin(&recorder, Caller::Local);
        object.set("secret s".into());
        event.finish(&http::Response::new(()));
        begin(&recorder, Caller::Local).0.finish(&Status::not_found("").into_http::<()>());
        drop(begin(&recorder, Caller::Local));
        drop(begin(&recorder, Caller::Anonymous));
        let events = recorder.take_batch().0;
        assert!(events.iter().all(|event| event.action == "remove_secret" && event.count == 0));
        let events: Vec<_> = events.iter().map(|e| (&*e.object, &*e.outcome)).collect();
        assert_eq!(events, [("secret s", "done"), ("", "NotFound"), ("", "unknown")]);
    }
}
