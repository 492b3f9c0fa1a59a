//! Reasons for refused requests, and the gRPC status of each. The message is one line that tells the user what to do.

use swarm_api::{ErrorReason, request_id, sanitize};
use swarm_raft_store::{ResolveError, StoreError};
use tonic::{Code, Status};

/// The probable reason for the loss of a leader, as the former leader reports it.
const NO_QUORUM: &str = "it is possible that too few managers are online; make sure more than \
     half of the managers are online";

/// A refused request; variants by what the caller can do about it.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The request itself is wrong: correct it.
    #[error("{0}")]
    Invalid(String),
    /// What it names does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The name is taken: choose another.
    #[error("{0}")]
    AlreadyExists(String),
    /// The state of something else forbids it: change that first.
    #[error("{0}")]
    Conflict(String),
    /// Not built yet.
    #[error("{0}")]
    Unsupported(String),
    /// The caller may not do this.
    #[error("{0}")]
    Denied(String),
    /// The caller is a node that was removed from the cluster: it has to join again.
    #[error("node {0} was removed from the swarm")]
    NodeRemoved(String),
    /// No manager leads; the text says what stands in the way. Try again.
    #[error("the swarm does not have a leader: {0}")]
    NoLeader(String),
    /// This manager's disk is full: make room there.
    #[error("{0}")]
    InsufficientSpace(String),
    /// Too often: wait.
    #[error("{0}")]
    RateLimited(String),
    /// Something that passes, such as a peer out of reach: try again.
    #[error("{0}")]
    Unavailable(String),
    /// A fault of this program.
    #[error("{0}")]
    Internal(String),
    /// What the store says of it.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ApiError {
    /// The cluster is so new that its settings are yet to be written.
    pub fn initializing() -> Self {
        Self::Unavailable("the swarm is being prepared: try again".into())
    }

    /// No manager leads, and nothing more is known of it.
    pub fn no_leader() -> Self {
        Self::NoLeader(NO_QUORUM.into())
    }
}

impl From<ResolveError> for ApiError {
    fn from(error: ResolveError) -> Self {
        match error {
            ResolveError::NotFound { .. } => Self::NotFound(error.to_string()),
            ResolveError::Ambiguous { .. } => Self::Invalid(error.to_string()),
        }
    }
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        // Messages quote the request, which may be megabytes long.
        let message = sanitize::error_message(&error);
        match error {
            ApiError::Invalid(_) => Self::invalid_argument(message),
            ApiError::NotFound(_) => Self::not_found(message),
            ApiError::AlreadyExists(_) => Self::already_exists(message),
            ApiError::Conflict(_) => Self::failed_precondition(message),
            ApiError::Unsupported(_) => Self::unimplemented(message),
            ApiError::Denied(_) => Self::permission_denied(message),
            ApiError::NodeRemoved(_) => {
                ErrorReason::NodeRemoved.status(Code::PermissionDenied, message, "")
            }
            ApiError::NoLeader(cause) => {
                ErrorReason::NoLeader.status(Code::Unavailable, message, &cause)
            }
            ApiError::RateLimited(_) | ApiError::InsufficientSpace(_) => {
                Self::resource_exhausted(message)
            }
            ApiError::Unavailable(_) => Self::unavailable(message),
            ApiError::Internal(_) => Self::internal(message),
            ApiError::Store(error) => store_error_status(&error, message),
        }
    }
}

fn store_error_status(error: &StoreError, message: String) -> Status {
    match error {
        StoreError::AlreadyExists { .. } | StoreError::Duplicate { .. } => {
            Status::already_exists(message)
        }
        StoreError::NotFound { .. } => Status::not_found(message),
        StoreError::OutOfSequence { .. } => Status::aborted(message),
        StoreError::NotLeader { .. } => ApiError::no_leader().into(),
        StoreError::TooLarge { .. } | StoreError::InsufficientSpace(_) => {
            Status::resource_exhausted(message)
        }
        StoreError::Invalid { .. } => Status::invalid_argument(message),
        StoreError::Rejected(_) => Status::failed_precondition(message),
        StoreError::Fatal(_) | StoreError::Corrupted(_) => Status::internal(message),
        StoreError::NoQuorum { .. } => Status::unavailable(message),
        StoreError::Timeout { .. } => request_id::mark_indeterminate(Status::unavailable(message)),
    }
}
