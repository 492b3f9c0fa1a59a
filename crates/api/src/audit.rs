//! Lets a gRPC handler name the object of its audit event.
//!
//! The layer in front of a service creates the event and puts an [`ObjectName`] in the request. Only the handler decodes the
//! message, so it supplies the name. The event is recorded whether or not it does.

use std::sync::{Arc, OnceLock};

/// Outcome of a call that succeeded. Failed calls have a gRPC code name or an HTTP status code.
pub const DONE: &str = "done";
/// Outcome of a call whose result was not observed, for example because the client disconnected.
pub const UNKNOWN: &str = "unknown";

/// Request extension that holds the kind and name of the audited object, such as `volume data`. Clones share the value.
#[derive(Debug, Clone, Default)]
pub struct ObjectName(Arc<OnceLock<String>>);

impl ObjectName {
    /// Sets the name, unless it is already set.
    pub fn set(&self, name: String) {
        self.0.get_or_init(|| name);
    }

    /// Returns the name, or an empty string if the handler did not set one.
    pub fn get(&self) -> &str {
        self.0.get().map_or("", String::as_str)
    }
}

/// Names the object of the request's audit event. Does nothing if the call is not audited or the object already has a name.
pub fn set_object<T>(request: &tonic::Request<T>, name: impl FnOnce(&T) -> String) {
    if let Some(object) = request.extensions().get::<ObjectName>() {
        object.set(name(request.get_ref()));
    }
}
