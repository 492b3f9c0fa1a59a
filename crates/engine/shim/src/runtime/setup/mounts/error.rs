//! Errors from building a container's filesystem. Their messages are shown to the user.

use std::io;
use std::path::PathBuf;

use super::subpath::SubpathError;
use crate::error::OperationError;
use crate::runtime::failure;
use crate::wire::Failure;

/// The reason why a mount or the working directory cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error("{0} in the image must be a directory")]
    InvalidSystemDir(&'static str),
    #[error("failed to resolve {0}")]
    Unresolvable(PathBuf),
    #[error("{0} is outside of the image")]
    OutsideRoot(PathBuf),

    #[error("the target resolves to the root directory")]
    TargetIsRoot,
    #[error("the target resolves to {0}, which is reserved")]
    ReservedTarget(PathBuf),
    #[error("the target resolves into the shared mount {0}")]
    TargetInSharedMount(PathBuf),
    /// The source is a directory and the target is not, or the reverse.
    #[error("cannot mount {description} over the {target_kind} {target}")]
    TypeMismatch { description: String, target_kind: &'static str, target: PathBuf },

    #[error("bind source path does not exist: {0}")]
    MissingSource(PathBuf),
    #[error(transparent)]
    Subpath(#[from] SubpathError),

    #[error("working directory {0} must not be inside /proc")]
    WorkdirInProc(String),
    #[error("working directory {0} is not a directory")]
    WorkdirNotDirectory(String),
    #[error("working directory {0} resolves to invalid UTF-8")]
    WorkdirNotUtf8(String),

    /// The descriptor of a shared mount could not be duplicated.
    #[error(transparent)]
    Duplicate(io::Error),
    #[error(transparent)]
    Operation(#[from] OperationError),
}

impl From<MountError> for Failure {
    fn from(error: MountError) -> Self {
        failure(error)
    }
}
