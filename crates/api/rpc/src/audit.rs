//! Lets a gRPC handler name the object of its audit event.
//!
//! The audit layer creates the event and inserts an [`ObjectName`] into the request. Only the
//! handler decodes the message, so it supplies the name. The event is recorded even if no name is
//! set.

use std::sync::{Arc, OnceLock};

/// Outcome of a call that succeeded. Failed calls have a gRPC code name or an HTTP status code.
pub const OUTCOME_DONE: &str = "done";
/// Outcome of a call with an unobserved result, for example because the client disconnected.
pub const OUTCOME_UNKNOWN: &str = "unknown";

/// Describes the outcome of an event in plain words.
pub fn describe_outcome(outcome: &str) -> &'static str {
    match outcome {
        OUTCOME_DONE => OUTCOME_DONE,
        OUTCOME_UNKNOWN => OUTCOME_UNKNOWN,
        "PermissionDenied" | "Unauthenticated" | "401" | "403" => "denied",
        "NotFound" | "404" => "not found",
        "InvalidArgument" | "FailedPrecondition" | "AlreadyExists" | "Aborted"
        | "ResourceExhausted" | "400" | "409" | "429" => "rejected",
        _ => "failed",
    }
}

/// Request extension that holds the kind and name of the audited object, such as `volume data`.
/// Clones share the value.
#[derive(Debug, Clone, Default)]
pub struct ObjectName {
    object: Arc<OnceLock<String>>,
    user: Arc<OnceLock<String>>,
}

impl ObjectName {
    /// Sets the name, unless it is already set.
    pub fn set(&self, name: String) {
        self.object.get_or_init(|| name);
    }

    /// Returns the name, or an empty string if the handler did not set one.
    pub fn get(&self) -> &str {
        self.object.get().map_or("", String::as_str)
    }

    /// Attributes the call of an anonymous caller to the user that it has proved to be.
    pub fn set_user(&self, name: String) {
        self.user.get_or_init(|| name);
    }

    /// Returns the name from [`Self::set_user`].
    pub fn user(&self) -> Option<&str> {
        self.user.get().map(String::as_str)
    }
}

/// Sets the object name of the request's audit event. Has no effect if the call is not audited or
/// the name is already set.
pub fn set_object<T>(request: &tonic::Request<T>, name: impl FnOnce(&T) -> String) {
    if let Some(object) = request.extensions().get::<ObjectName>() {
        object.set(name(request.get_ref()));
    }
}
