//! Error types, grouped by how the caller can recover.

use std::fmt::Display;
use std::time::Duration;

use swarm_disk::InsufficientSpace;
use tokio::sync::watch;

use crate::member::Member;

/// Error returned by a read, a transaction or a membership change.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum StoreError {
    /// An object of the same kind already uses this ID or name.
    #[error("{kind} {name} already exists")]
    AlreadyExists {
        /// Object kind.
        kind: &'static str,
        /// Conflicting name or ID.
        name: String,
    },
    /// The object does not exist.
    #[error("{kind} {id} not found")]
    NotFound {
        /// Object kind.
        kind: &'static str,
        /// Requested ID.
        id: String,
    },
    /// The object was modified since it was read. Read it again and retry.
    #[error(
        "update out of sequence: the change to {kind} {id} is based on version {expected}, current \
         version is {actual}"
    )]
    OutOfSequence {
        /// Object kind.
        kind: &'static str,
        /// Object ID.
        id: String,
        /// Version that the update was based on.
        expected: u64,
        /// Currently stored version.
        actual: u64,
    },
    /// The object failed validation.
    #[error("cannot store {kind}: {reason}")]
    Invalid {
        /// Object kind.
        kind: &'static str,
        /// Description of the validation failure.
        reason: String,
    },
    /// A request with this ID was already applied and was not applied again.
    #[error("request {request_id} was already applied at version {version}")]
    DuplicateRequest {
        /// Request ID.
        request_id: String,
        /// Version at which the request was applied.
        version: u64,
    },
    /// The transaction exceeds the size limit and must be split.
    #[error("transaction of {size} bytes is too large (maximum is {limit} bytes)")]
    TooLarge {
        /// Encoded size in bytes.
        size: usize,
        /// Maximum size in bytes.
        limit: usize,
    },
    /// The operation must be sent to the leader.
    #[error("this manager is not the leader ({})", describe_leader(leader.as_ref()))]
    NotLeader {
        /// Current leader, if known.
        leader: Option<Member>,
    },
    /// A majority of managers is unreachable. The store was not modified.
    #[error("no quorum: {reason}")]
    NoQuorum {
        /// Description of the unreachable managers.
        reason: String,
    },
    /// The write was not confirmed by a majority in time, but may still be applied. Retry with the
    /// same request ID.
    #[error(
        "timed out after {:.1} s waiting for a majority of managers; the change may still be \
         applied",
        waited.as_secs_f64()
    )]
    Timeout {
        /// Time spent waiting.
        waited: Duration,
    },
    /// This manager's disk is full.
    #[error(transparent)]
    InsufficientSpace(#[from] InsufficientSpace),
    /// The operation is not allowed with the current membership. The message explains how to
    /// proceed.
    #[error("{0}")]
    Rejected(String),
    /// The data on disk is corrupted or encrypted with different keys. It can be restored from
    /// another replica.
    #[error("store is corrupted: {0}")]
    Corrupted(String),
    /// The data on disk is intact, but has committed writes that the other replicas have lost. This
    /// replica can continue only with their data.
    #[error("store has diverged: {0}")]
    Diverged(String),
    /// Unrecoverable storage or Raft core failure. The node must shut down.
    #[error("fatal store error: {0}")]
    Fatal(String),
}

impl StoreError {
    /// Returns whether this replica can no longer write in the current term, because it lost
    /// leadership or failed.
    pub fn is_leadership_lost(&self) -> bool {
        matches!(self, Self::NotLeader { .. } | Self::Fatal(_))
    }
}

fn describe_leader(leader: Option<&Member>) -> String {
    match leader {
        Some(leader) => format!("the leader is {} at {}", leader.node_id, leader.addr),
        None => "no leader is known".to_owned(),
    }
}

/// Error returned when a reference (ID, name or ID prefix) does not match exactly one object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    /// No object matches.
    #[error("{kind} {reference} not found")]
    NotFound {
        /// Object kind.
        kind: &'static str,
        /// Reference specified by the user.
        reference: String,
    },
    /// Multiple objects match.
    #[error("{kind} {reference} is ambiguous ({count} matches found: {matches}): specify the ID")]
    Ambiguous {
        /// Object kind.
        kind: &'static str,
        /// Reference specified by the user.
        reference: String,
        /// Number of matches.
        count: usize,
        /// IDs and distinguishing details of the first matches.
        matches: String,
    },
}

/// Publishes an unrecoverable failure, unless one was published before. Later failures are usually
/// consequences of the first.
pub(crate) fn report_fatal(fatal_error: &watch::Sender<Option<String>>, error: impl Display) {
    fatal_error.send_if_modified(|current| {
        if current.is_some() {
            return false;
        }
        *current = Some(error.to_string());
        true
    });
}
