//! API errors and their gRPC status codes. Each message is a single actionable line.

use std::time::Duration;

use swarm_api::image::signing::KeyError;
use swarm_api::image::trust::Violation;
use swarm_api::text::sanitize;
use swarm_ca::CaError;
use swarm_controller::JobError;
use swarm_raft_store::{ResolveError, StoreError};
use swarm_rpc::{ErrorReason, request_id};
use tonic::{Code, Status};

/// Likely cause of a missing leader, shown if the actual cause is unknown.
const NO_QUORUM_HINT: &str = "it is possible that too few managers are online; make sure more than \
     half of the managers are online";

/// Error returned for a failed request. Variants are grouped by how the caller should react.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A referenced object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The name is already in use.
    #[error("{0}")]
    AlreadyExists(String),
    /// The current state of another object prevents the operation.
    #[error("{0}")]
    Conflict(String),
    /// The named stack no longer has the state that the request expects.
    #[error("stack {0} has changed since the preview: preview the changes again")]
    StackChanged(String),
    /// The change has effects on data that the request does not accept. Contains the message, and
    /// the names of the effects, separated by commas.
    #[error("{0}")]
    UnacceptedEffects(String, String),
    /// The feature is not supported.
    #[error("{0}")]
    Unsupported(String),
    /// The caller is not authorized.
    #[error("{0}")]
    Denied(String),
    /// The policy of a stack does not allow the request. Contains the message, and the permissions
    /// that an admin would have to add, such as `port=8080`.
    #[error("{0}")]
    MissingPermissions(String, Vec<String>),
    /// An image of the named object violates the trust policy.
    #[error("{0}: {1}")]
    Untrusted(String, Box<Violation>),
    /// The evidence about the request's images is not complete yet. The request can be retried.
    #[error("the images are still being verified: try again")]
    Verifying,
    /// The change must be preceded by a snapshot of the named stack, which the write path then takes.
    #[error("stack {0} has changed since its snapshot: try again")]
    SnapshotRequired(String),
    /// The snapshot of the named stack is not complete yet. The request can be retried.
    #[error("taking a snapshot of stack {0}")]
    TakingSnapshot(String),
    /// The calling node was removed from the cluster and must rejoin.
    #[error("node {0} was removed from the swarm")]
    NodeRemoved(String),
    /// The cluster has no leader. Contains the cause; the request can be retried.
    #[error("the swarm does not have a leader: {0}")]
    NoLeader(String),
    /// This manager is out of disk space.
    #[error("{0}")]
    InsufficientSpace(String),
    /// A rate limit was exceeded.
    #[error("{0}")]
    RateLimited(String),
    /// A transient failure, such as an unreachable peer. The request can be retried.
    #[error("{0}")]
    Unavailable(String),
    /// An internal error.
    #[error("{0}")]
    Internal(String),
    /// A store error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ApiError {
    /// Returns the error for a new cluster that has not been initialized yet.
    pub fn initializing() -> Self {
        Self::Unavailable("the swarm is initializing: try again".into())
    }

    /// Prefixes the message of an error about the request with `location`, unless that is empty.
    #[must_use]
    pub fn at(mut self, location: &str) -> Self {
        if let Self::Invalid(message)
        | Self::NotFound(message)
        | Self::AlreadyExists(message)
        | Self::Conflict(message)
        | Self::Unsupported(message)
        | Self::MissingPermissions(message, _)
        | Self::Untrusted(message, _)
        | Self::Denied(message) = &mut self
            && !location.is_empty()
        {
            *message = format!("{location}: {message}");
        }
        self
    }

    /// Returns the error for a missing leader with no known cause.
    pub fn no_leader() -> Self {
        Self::NoLeader(NO_QUORUM_HINT.into())
    }
}

impl From<KeyError> for ApiError {
    fn from(error: KeyError) -> Self {
        match error {
            KeyError::NotFound(_) => Self::NotFound(error.to_string()),
            KeyError::PublicOnly(_) | KeyError::NoDefault => Self::Conflict(error.to_string()),
        }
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

impl From<ApiError> for JobError {
    fn from(error: ApiError) -> Self {
        match error {
            ApiError::Store(error) => error.into(),
            ApiError::NoLeader(_) => Self::LeadershipLost,
            error => Self::failed(error),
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
            ApiError::Conflict(_) | ApiError::SnapshotRequired(_) => {
                Self::failed_precondition(message)
            }
            ApiError::StackChanged(_) => {
                ErrorReason::StackChanged.status(Code::FailedPrecondition, message, "")
            }
            ApiError::UnacceptedEffects(_, names) => {
                ErrorReason::UnacceptedEffects.status(Code::InvalidArgument, message, &names)
            }
            ApiError::Unsupported(_) => Self::unimplemented(message),
            ApiError::Denied(_) => Self::permission_denied(message),
            ApiError::MissingPermissions(_, permissions) => {
                let cause = permissions.join(" ");
                ErrorReason::MissingPermissions.status(Code::PermissionDenied, message, &cause)
            }
            ApiError::Untrusted(_, violation) => {
                let cause = violation.reason.label();
                ErrorReason::ImageUntrusted.status(Code::PermissionDenied, message, cause)
            }
            ApiError::Verifying => {
                ErrorReason::VerifyingImages.status(Code::Unavailable, message, "")
            }
            ApiError::TakingSnapshot(_) => {
                ErrorReason::TakingSnapshot.status(Code::Unavailable, message, "")
            }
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
        StoreError::AlreadyExists { .. } | StoreError::DuplicateRequest { .. } => {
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
        StoreError::Fatal(_) | StoreError::Corrupted(_) | StoreError::Diverged(_) => {
            Status::internal(message)
        }
        StoreError::NoQuorum { .. } => Status::unavailable(message),
        StoreError::Timeout { .. } => request_id::mark_indeterminate(Status::unavailable(message)),
    }
}

/// Failure of a call to another node that has a timeout.
#[derive(Debug, thiserror::Error)]
pub enum PeerCallError {
    /// No channel could be created for the node's address.
    #[error(transparent)]
    Channel(#[from] CaError),
    /// The connection failed, or the node returned an error.
    #[error("{}", status_cause(.0))]
    Rpc(Status),
    /// The node did not respond within this time.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
}

/// Waits for the response to `call` for at most `timeout`.
pub async fn call_peer<T>(
    timeout: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, PeerCallError> {
    match tokio::time::timeout(timeout, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(PeerCallError::Rpc(status)),
        Err(_) => Err(PeerCallError::Timeout(timeout)),
    }
}

/// Returns the innermost error message of a failed RPC, such as the OS error for a connection
/// failure.
pub fn status_cause(status: &tonic::Status) -> String {
    match std::error::Error::source(status) {
        Some(error) => swarm_api::text::cause::root_cause(error),
        None => status.message().to_owned(),
    }
}
