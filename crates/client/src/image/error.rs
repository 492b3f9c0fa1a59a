//! Errors from image builds and transfers.

use std::io;

use swarm_reference::ImageRefError;

use crate::CallError;
use crate::engine::EngineError;

/// Error returned by a failed build or transfer.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    InvalidReference(#[from] ImageRefError),
    /// The options or the context are invalid, or the node reported that the operation failed.
    #[error("{0}")]
    Failed(String),
    /// The operation was interrupted for a reason that is unrelated to its input.
    #[error("{0}")]
    Interrupted(String),
    /// The frontend failed to report progress.
    #[error(transparent)]
    Output(io::Error),
}

impl ImageError {
    /// Returns whether a retry with the same input may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Call(error) | Self::Engine(EngineError::Connect(error)) => {
                !matches!(error, CallError::Rejected(_))
            }
            Self::Engine(EngineError::ConnectionLost) | Self::Interrupted(_) => true,
            Self::Engine(_) | Self::InvalidReference(_) | Self::Failed(_) | Self::Output(_) => {
                false
            }
        }
    }
}
