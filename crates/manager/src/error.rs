//! Reasons for refused requests, and the gRPC status of each. The message is one line that tells the user what to do.

use swarm_api::{ErrorReason, request_id, text};
use swarm_raft_store::{ResolveError, StoreError};
use tonic::{Code, Status};

/// The probable reason for the loss of a leader, as the former leader reports it.
const NO_MAJORITY: &str = "it is possible that too few managers are online; make sure more than \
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
    Taken(String),
    /// The state of something else forbids it: change that first.
    #[error("{0}")]
    Conflict(String),
    /// Not built yet.
    #[error("{0}")]
    NotBuilt(String),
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
    NoRoom(String),
    /// Too often: wait.
    #[error("{0}")]
    TooOften(String),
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
    pub fn preparing() -> Self {
        Self::Unavailable("the swarm is being prepared: try again".into())
    }

    /// No manager leads, and nothing more is known of it.
    pub fn no_leader() -> Self {
        Self::NoLeader(NO_MAJORITY.into())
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
    fn from(refusal: ApiError) -> Self {
        // Messages quote the request, which may be megabytes long.
        let text = text::error_message(&refusal);
        match refusal {
            ApiError::Invalid(_) => Self::invalid_argument(text),
            ApiError::NotFound(_) => Self::not_found(text),
            ApiError::Taken(_) => Self::already_exists(text),
            ApiError::Conflict(_) => Self::failed_precondition(text),
            ApiError::NotBuilt(_) => Self::unimplemented(text),
            ApiError::Denied(_) => Self::permission_denied(text),
            ApiError::NodeRemoved(_) => {
                ErrorReason::NodeRemoved.status(Code::PermissionDenied, text, "")
            }
            ApiError::NoLeader(cause) => {
                ErrorReason::NoLeader.status(Code::Unavailable, text, &cause)
            }
            ApiError::TooOften(_) | ApiError::NoRoom(_) => Self::resource_exhausted(text),
            ApiError::Unavailable(_) => Self::unavailable(text),
            ApiError::Internal(_) => Self::internal(text),
            ApiError::Store(error) => status_of_store(&error, text),
        }
    }
}

fn status_of_store(error: &StoreError, text: String) -> Status {
    match error {
        StoreError::AlreadyExists { .. } | StoreError::Duplicate { .. } => {
            Status::already_exists(text)
        }
        StoreError::NotFound { .. } => Status::not_found(text),
        StoreError::OutOfSequence { .. } => Status::aborted(text),
        StoreError::NotLeader { .. } => ApiError::no_leader().into(),
        StoreError::TooLarge { .. } | StoreError::NoRoom(_) => Status::resource_exhausted(text),
        StoreError::Invalid { .. } => Status::invalid_argument(text),
        StoreError::Refused(_) => Status::failed_precondition(text),
        StoreError::Fatal(_) | StoreError::Damaged(_) => Status::internal(text),
        StoreError::NoQuorum { .. } => Status::unavailable(text),
        StoreError::Timeout { .. } => request_id::left_open(Status::unavailable(text)),
    }
}
