//! Request IDs for idempotent retries. A client generates one ID per operation and sends it with
//! every attempt. Managers execute an operation at most once per ID, even across leader changes.
//!
//! Errors after which the outcome is unknown are marked, so that the client retries with the same
//! ID until it receives a definite result.

use std::error::Error;

use tonic::metadata::MetadataValue;
use tonic::{Code, ConnectError, Status};

/// Metadata key of the request ID.
pub const HEADER: &str = "swarm-request-id";

/// Metadata key that marks an error with an unknown outcome.
const INDETERMINATE_HEADER: &str = "swarm-outcome-unknown";

/// Maximum length of a request ID, in bytes.
pub const MAX_LEN: usize = 64;

/// Returns whether `id` consists of 1 to 64 letters, digits, `-` and `_`.
pub fn is_valid(id: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    (1..=MAX_LEN).contains(&id.len()) && id.bytes().all(is_allowed)
}

/// Marks `status` as indeterminate: the request may still be executed.
pub fn mark_indeterminate(mut status: Status) -> Status {
    status.metadata_mut().insert(INDETERMINATE_HEADER, MetadataValue::from_static("true"));
    status
}

/// Returns whether the request may have been executed despite failing with `status`.
pub fn is_indeterminate(status: &Status) -> bool {
    let connection_lost = status.source().is_some_and(|error| !was_never_sent(error));
    status.metadata().contains_key(INDETERMINATE_HEADER)
        || status.code() == Code::DeadlineExceeded
        || connection_lost
}

/// Returns whether `error` occurred while connecting, before the request was sent.
pub fn was_never_sent(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |&error| error.source()).any(|e| e.is::<ConnectError>())
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn classifies_indeterminate_errors() {
        let connect_error = || io::Error::from(io::ErrorKind::ConnectionRefused);
        assert!(is_indeterminate(&mark_indeterminate(Status::unavailable("the leader changed"))));
        assert!(is_indeterminate(&Status::deadline_exceeded("request timed out")));
        assert!(is_indeterminate(&Status::from_error(Box::new(connect_error()))));
        assert!(!is_indeterminate(&Status::from_error(Box::new(ConnectError(Box::new(
            connect_error()
        ))))));
        assert!(!is_indeterminate(&Status::unavailable("no leader")));
    }

    #[test]
    fn validates_request_id_format() {
        assert!(is_valid(&swarm_api::id::random_id()) && is_valid("a-b_C3"));
        for invalid in ["", "a b", "ä", &"x".repeat(MAX_LEN + 1)] {
            assert!(!is_valid(invalid), "{invalid}");
        }
    }
}
