//! Errors from Engine API requests.

use hyper::StatusCode;

use crate::CallError;

/// Error returned by a failed Engine API request.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The connection to the node could not be established, or the request requires a manager.
    #[error(transparent)]
    Connect(#[from] CallError),
    /// The connection was closed before the response was complete.
    #[error("lost connection to the node")]
    ConnectionLost,
    /// The engine responded with a 4xx or 5xx status.
    #[error("{message}")]
    Rejected {
        status: StatusCode,
        message: String,
        /// Shell-style exit code, if a command could not be executed.
        exit_code: Option<u8>,
    },
    #[error("the response of the node exceeds {limit} bytes")]
    TooLarge { limit: usize },
    #[error("invalid engine request")]
    InvalidRequest(#[from] hyper::http::Error),
    #[error("invalid JSON in engine message")]
    InvalidJson(#[from] serde_json::Error),
}

impl EngineError {
    /// Creates a 404 error.
    pub fn not_found(message: String) -> Self {
        Self::Rejected { status: StatusCode::NOT_FOUND, message, exit_code: None }
    }

    /// Returns the response status, if the engine rejected the request.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Rejected { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Returns whether the requested object does not exist.
    pub fn is_not_found(&self) -> bool {
        self.status() == Some(StatusCode::NOT_FOUND)
    }

    /// Returns the shell-style exit code, if a command could not be executed.
    pub fn exit_code(&self) -> Option<u8> {
        match self {
            Self::Rejected { exit_code, .. } => *exit_code,
            _ => None,
        }
    }
}
