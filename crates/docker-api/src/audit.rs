//! Audits Docker API requests. The route table declares each route's audit action.
//!
//! A request is recorded once, by the node that serves it, for local and remote users alike. A
//! request that only calls a gRPC service is recorded by that service. Command lines and bodies are
//! never recorded, because they may contain passwords.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use axum::body::Body;
use axum::extract::{FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use swarm_api::AuditEvent;
use swarm_api::time::timestamp;
use swarm_builder::buildkit::{AuditedCall, Auditor};
use swarm_rpc::audit::{OUTCOME_DONE, OUTCOME_UNKNOWN};
use tonic::Code;

use crate::api::Api;
use crate::query::Query;
use crate::route::{Effect, Match, ObjectSource};
use crate::user::User;

/// Handle that lets a handler amend its request's audit event. Extraction never fails.
#[derive(Debug, Clone, Default)]
pub struct AuditHandle(Arc<Mutex<Amendments>>);

/// Changes that a handler has made to its request's audit event.
#[derive(Debug, Default)]
struct Amendments {
    object: Option<String>,
    /// Whether a gRPC service records the request instead.
    is_delegated: bool,
}

impl AuditHandle {
    /// Sets the kind and name of the object, such as `network app`.
    pub fn set_object(&self, object: String) {
        self.0.lock().object = Some(object);
    }

    /// Sets the object to a list of `names` of the same `kind`. Has no effect if `names` is empty.
    pub fn set_objects(&self, kind: &str, names: &[String]) {
        if !names.is_empty() {
            self.set_object(format!("{kind} {}", names.join(", ")));
        }
    }

    /// Delegates recording to the gRPC service that the handler calls next.
    pub fn delegate_to_grpc(&self) {
        self.0.lock().is_delegated = true;
    }
}

impl<S: Sync> FromRequestParts<S> for AuditHandle {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.get().cloned().unwrap_or_default())
    }
}

/// Response extension with the final status of an operation that continues in the response body.
/// Only the first value is stored.
#[derive(Debug, Clone, Default)]
pub struct StreamStatus(Arc<OnceLock<StatusCode>>);

impl StreamStatus {
    /// Sets the status, unless it is already set.
    pub fn set(&self, status: StatusCode) {
        self.0.get_or_init(|| status);
    }
}

/// The audit event of an in-flight request. Recorded on drop, even if the client disconnects.
struct PendingEvent {
    api: Api,
    event: AuditEvent,
    audit: AuditHandle,
    status: StreamStatus,
}

impl Drop for PendingEvent {
    fn drop(&mut self) {
        let Amendments { object, is_delegated } = std::mem::take(&mut *self.audit.0.lock());
        if is_delegated {
            return;
        }

        let mut event = std::mem::take(&mut self.event);
        event.object = object.unwrap_or(event.object);
        event.outcome = match self.status.0.get() {
            Some(status) => audit_outcome(*status),
            None => OUTCOME_UNKNOWN.into(),
        };

        (self.api.system_info().record_audit)(event);
    }
}

/// Calls `handler` with an authorized request, and records the request if its route is audited
/// here.
pub async fn record_request<F: Future<Output = Response>>(
    api: &Api,
    matched: &Match,
    query: &Query,
    mut request: Request,
    handler: impl FnOnce(Request) -> F,
) -> Response {
    let event = match matched.route.map(|route| route.effect) {
        Some(Effect::Delegated(..)) => None,
        _ => event_for_request(api, api.user(), matched, query),
    };
    let Some(event) = event else { return handler(request).await };

    let audit = AuditHandle::default();
    request.extensions_mut().insert(audit.clone());
    let mut pending =
        PendingEvent { api: api.clone(), event, audit, status: StreamStatus::default() };

    let mut response = handler(request).await;
    let Some(status) = response.extensions_mut().remove::<StreamStatus>() else {
        pending.status.set(response.status());
        return response;
    };

    // The operation continues while the body is streamed, so the body owns the pending event.
    pending.status = status;
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _record_on_drop = &pending;
            frame
        }))
    })
}

/// Records that `user` was denied an audited route.
pub fn record_denial(api: &Api, user: &User, matched: &Match, query: &Query, status: StatusCode) {
    if let Some(event) = event_for_request(api, Some(user), matched, query) {
        (api.system_info().record_audit)(AuditEvent { outcome: audit_outcome(status), ..event });
    }
}

/// Returns a callback that records audited BuildKit calls on behalf of `api`'s user.
pub fn buildkit_auditor(api: Api) -> Auditor {
    Arc::new(move |AuditedCall { action, object, code }| {
        let outcome = match code {
            None => OUTCOME_UNKNOWN.into(),
            Some(Code::Ok) => OUTCOME_DONE.into(),
            Some(code) => format!("{code:?}"),
        };
        (api.system_info().record_audit)(AuditEvent {
            outcome,
            ..new_event(api.user(), action, object)
        });
    })
}

/// Builds the audit event for a request, without an outcome. Returns `None` if the request is not
/// audited.
fn event_for_request(
    api: &Api,
    user: Option<&User>,
    matched: &Match,
    query: &Query,
) -> Option<AuditEvent> {
    let Match { method, path, route, name } = matched;
    let Some(route) = route else {
        // Attempts to modify state through an unknown endpoint are recorded too.
        let action = method.as_str().to_ascii_lowercase();
        return if method.is_safe() { None } else { Some(new_event(user, &action, path.clone())) };
    };

    let (action, object) = match route.effect {
        Effect::ReadOnly | Effect::TerminalResize => return None,
        Effect::Audited(action, object) | Effect::Delegated(action, object) => (action, object),
    };
    let object = object_name(api, object, name, query);
    Some(new_event(user, action, object.trim_end().to_owned()))
}

/// Returns the object's kind and name. IDs are resolved before the handler runs, because it may
/// remove or rename the object.
fn object_name(api: &Api, object: ObjectSource, name: &str, query: &Query) -> String {
    match object {
        ObjectSource::Path(kind) => format!("{kind} {name}"),
        ObjectSource::Query(kind, key) => format!("{kind} {}", query.get_all(key).join(", ")),
        ObjectSource::Container => container_object(api, name),
        ObjectSource::Exec => match api.execs().get(name) {
            Ok(exec) => container_object(api, &exec.config.container),
            Err(_) => format!("exec {name}"),
        },
        ObjectSource::NewImage => new_image_object(name, query),
    }
}

fn container_object(api: &Api, reference: &str) -> String {
    match api.engine().inspect(reference.trim_start_matches('/')) {
        Ok(state) => format!("container {}", state.name),
        Err(_) => format!("container {reference}"),
    }
}

/// Describes the image that a pull, import, tag or commit creates, and its source if it has one.
fn new_image_object(name: &str, query: &Query) -> String {
    // Each endpoint uses only one of the two concatenated values.
    let repository = [query.get("fromImage"), query.get("repo")].concat();
    let source = [name, query.get("container")].concat();

    let image = match query.get("tag") {
        "" => format!("image {repository}"),
        digest if digest.contains(':') => format!("image {repository}@{digest}"),
        tag => format!("image {repository}:{tag}"),
    };
    if source.is_empty() { image } else { format!("{} from {source}", image.trim_end()) }
}

/// Creates an event with the current time. The managers fill in the node and, for the node's root
/// user, the user name.
fn new_event(user: Option<&User>, action: &str, object: String) -> AuditEvent {
    let addr =
        user.and_then(|user| user.remote_addr).map(|addr| addr.ip().to_canonical().to_string());
    AuditEvent {
        timestamp: Some(timestamp(SystemTime::now())),
        user: user.map(|user| user.client.name.clone()).unwrap_or_default(),
        source_addr: addr.unwrap_or_default(),
        action: action.to_owned(),
        object,
        ..AuditEvent::default()
    }
}

/// Returns the outcome to record: the status code for an error, or [`OUTCOME_DONE`].
fn audit_outcome(status: StatusCode) -> String {
    let has_failed = status.is_client_error() || status.is_server_error();
    if has_failed { status.as_u16().to_string() } else { OUTCOME_DONE.into() }
}
