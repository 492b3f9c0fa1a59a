//! Request ids, which make repeated requests safe. A client chooses one id for each operation and sends it with every
//! attempt. Managers never carry out an operation twice under the same id, also after a change of leader.
//!
//! Some errors leave open whether the request was carried out. They are marked, so that the client repeats the request with
//! the same id until it knows.

use std::error::Error;

use tonic::metadata::MetadataValue;
use tonic::{Code, ConnectError, Status};

/// Metadata key of the request id.
pub const HEADER: &str = "swarm-request-id";

/// Metadata key that marks an error which leaves the outcome open.
const INDETERMINATE_HEADER: &str = "swarm-outcome-open";

/// Longest id in bytes.
pub const MAX_LEN: usize = 64;

/// Whether it is a valid id: 1 to 64 letters, digits, `-` and `_`.
pub fn is_valid(id: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    (1..=MAX_LEN).contains(&id.len()) && id.bytes().all(is_allowed)
}

/// Marks `status` as an error after which the request may still be carried out.
pub fn mark_indeterminate(mut status: Status) -> Status {
    status.metadata_mut().insert(INDETERMINATE_HEADER, MetadataValue::from_static("true"));
    status
}

/// Whether the request may have been carried out although it was answered with `status`.
pub fn is_indeterminate(status: &Status) -> bool {
    let connection_lost = status.source().is_some_and(|error| !was_never_sent(error));
    status.metadata().contains_key(INDETERMINATE_HEADER)
        || status.code() == Code::DeadlineExceeded
        || connection_lost
}

/// Whether the connection failed before there was one.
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
        assert!(is_indeterminate(&Status::deadline_exceeded("no answer in time")));
        assert!(is_indeterminate(&Status::from_error(Box::new(connect_error()))));
        assert!(!is_indeterminate(&Status::from_error(Box::new(ConnectError(Box::new(
            connect_error()
        ))))));
        assert!(!is_indeterminate(&Status::unavailable("no leader")));
    }

    #[test]
    fn validates_request_id_format() {
        assert!(is_valid(&crate::id::random_id()) && is_valid("a-b_C3"));
        for invalid in ["", "a b", "ä", &"x".repeat(MAX_LEN + 1)] {
            assert!(!is_valid(invalid), "{invalid}");
        }
    }
}
