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
    #[error(
        "{location}: the cluster has built this image, but its Dockerfile or context is missing now: \
         restore that, or remove build to pull {image} from a registry"
    )]
    BuildFilesMissing { location: String, image: String },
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
            Self::BuildFilesMissing { .. } => false,
            // The cluster registry accepts every image that was built, unless it is unavailable or
            // full.
            Self::Push { .. } | Self::Outdated(_) => true,
        }
    }
}
