//! Errors from the deployment pipeline.

use crate::CallError;
use crate::image::{ImageError, MayBeOutdated};

/// Error returned by a failed deployment. The message includes its causes.
#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{location}: failed to build image: {error}")]
    Build { location: String, error: ImageError },
    #[error("failed to push image {image}: {error}")]
    Push { image: String, error: ImageError },
    #[error(transparent)]
    Outdated(#[from] MayBeOutdated),
}

impl DeployError {
    /// Returns whether a retry with the same stack may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Call(error) => !matches!(error, CallError::Rejected(_)),
            Self::Build { error, .. } => error.is_transient(),
            // The cluster registry accepts every image that was built, unless it is unavailable or
            // full.
            Self::Push { .. } | Self::Outdated(_) => true,
        }
    }
}
