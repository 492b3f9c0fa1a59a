//! The ways in which a step of a move can end without having finished.

use swarm_access::error::{ApiError, PeerCallError};
use swarm_api::text::sanitize;
use swarm_docker_source::DockerError;
use tonic::Code;

/// The result of one attempt at a step, or at a part of it.
pub(crate) type StepResult<T = ()> = Result<T, Incomplete>;

/// The reason why a step has not finished. The messages are for admins.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Incomplete {
    /// Work is in progress, such as the start of a task.
    #[error("{0}")]
    Waiting(String),
    /// A call has failed, and can succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The step cannot succeed unless someone intervenes.
    #[error("{0}")]
    Rejected(String),
}

impl Incomplete {
    /// Classifies the failure of a call to the node `node_name`.
    pub fn from_node(node_name: &str, error: &PeerCallError) -> Self {
        let message = format!("node {node_name}: {}", sanitized(&error.to_string()));
        match error {
            PeerCallError::Rpc(status) if status.code() == Code::FailedPrecondition => {
                Self::Rejected(message)
            }
            _ => Self::Unavailable(message),
        }
    }
}

impl From<DockerError> for Incomplete {
    fn from(error: DockerError) -> Self {
        Self::Unavailable(sanitized(&error.to_string()))
    }
}

impl From<ApiError> for Incomplete {
    fn from(error: ApiError) -> Self {
        let message = error.to_string();
        match error {
            ApiError::Invalid(_)
            | ApiError::NotFound(_)
            | ApiError::AlreadyExists(_)
            | ApiError::Conflict(_)
            | ApiError::Unsupported(_)
            | ApiError::Denied(_)
            | ApiError::MissingPermissions(..)
            | ApiError::Untrusted(..) => Self::Rejected(message),
            ApiError::Verifying => Self::Waiting(message),
            _ => Self::Unavailable(message),
        }
    }
}

impl From<Incomplete> for ApiError {
    /// Reports every case as a conflict, because clients take `Unavailable` for a missing leader.
    fn from(error: Incomplete) -> Self {
        Self::Conflict(error.to_string())
    }
}

/// Shortens and escapes text that a node or Docker has supplied.
pub(crate) fn sanitized(text: &str) -> String {
    sanitize::error_message(&sanitize::escape_single_line(text))
}
