//! Errors in the middleware of a route.

use http::header::InvalidHeaderValue;
use http::uri::InvalidUri;
use regex_automata::nfa::thompson::BuildError;
use swarm_spec::route::htpasswd::InvalidUsers;
use swarm_spec::route::middleware::InvalidValue;

/// Error returned when the middleware of a route cannot be compiled.
#[derive(Debug, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct CompileError {
    /// Name of the field of [`swarm_api::HttpMiddleware`].
    pub field: &'static str,
    reason: StepError,
}

/// Reason why the settings of one step are invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    /// A value breaks a rule of [`swarm_spec::route::middleware`].
    #[error(transparent)]
    Spec(#[from] InvalidValue),
    #[error("the number of requests and the period must not be 0")]
    ZeroRate,
    #[error(transparent)]
    Automaton(Box<BuildError>),
    #[error(transparent)]
    Users(#[from] InvalidUsers),
    #[error("the realm is invalid")]
    Realm,
    #[error("{host} is not a service that this route may use")]
    AuthService { host: String },
    #[error(transparent)]
    AuthHost(InvalidHeaderValue),
    #[error(transparent)]
    AuthPath(InvalidUri),
    #[error("invalid name {0:?}")]
    HeaderName(String),
    #[error("the value of {name} is invalid")]
    HeaderValue { name: String },
}

impl StepError {
    /// Attributes the error to a field of the route's middleware.
    pub(super) fn in_field(self, field: &'static str) -> CompileError {
        CompileError { field, reason: self }
    }
}
