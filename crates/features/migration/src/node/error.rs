//! The errors of a node's work. The leader repeats a call after a transient error, and gives up
//! after a permanent one.

use std::fmt::Display;

use swarm_api::text::sanitize;
use swarm_docker_source::DockerError;
use swarm_engine::EngineError;
use tonic::Status;

/// A failure, with a message for users.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NodeError {
    /// A retry cannot succeed.
    #[error("{0}")]
    Permanent(String),
    #[error("{0}")]
    Transient(String),
}

impl NodeError {
    pub(super) fn permanent(cause: impl Display) -> Self {
        Self::Permanent(cause.to_string())
    }

    pub(super) fn transient(cause: impl Display) -> Self {
        Self::Transient(cause.to_string())
    }

    /// Returns the error for work that the shutdown of the daemon has ended.
    pub(super) fn stopping() -> Self {
        Self::transient("the daemon is stopping")
    }
}

impl From<DockerError> for NodeError {
    fn from(error: DockerError) -> Self {
        match &error {
            DockerError::Rejected { status, .. } if status.is_client_error() => {
                Self::permanent(error)
            }
            DockerError::NotDocker | DockerError::InvalidRequest(_) => Self::permanent(error),
            _ => Self::transient(error),
        }
    }
}

impl From<EngineError> for NodeError {
    fn from(error: EngineError) -> Self {
        Self::permanent(error)
    }
}

impl From<NodeError> for Status {
    fn from(error: NodeError) -> Self {
        let message = sanitize::error_message(&error);
        match error {
            NodeError::Permanent(_) => Self::failed_precondition(message),
            NodeError::Transient(_) => Self::unavailable(message),
        }
    }
}
