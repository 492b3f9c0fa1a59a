//! Reasons of errors as values. A server sends one with the gRPC status, and clients compare it, so messages can be
//! reworded at any time. On the wire it is a `google.rpc.ErrorInfo`, as other gRPC services use it.

use std::collections::HashMap;

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::generated::ErrorReason;

/// Distinguishes these reasons from those of other services.
const DOMAIN: &str = "swarm.v1";
/// Key of the detail that holds the cause, for clients that write their own message.
const CAUSE: &str = "cause";

impl ErrorReason {
    /// A status with this reason. `cause` is the variable part of the message and may be empty.
    pub fn status(self, code: Code, message: impl Into<String>, cause: &str) -> Status {
        let cause = (CAUSE.to_owned(), cause.to_owned());
        let details =
            ErrorDetails::with_error_info(self.as_str_name(), DOMAIN, HashMap::from([cause]));
        Status::with_error_details(code, message, details)
    }

    /// The reason that `status` names.
    pub fn from_status(status: &Status) -> Self {
        let info = status.get_details_error_info().filter(|info| info.domain == DOMAIN);
        info.and_then(|info| Self::from_str_name(&info.reason)).unwrap_or_default()
    }

    /// The cause that `status` gives for its reason; empty if it gives none.
    pub fn cause(status: &Status) -> String {
        let info = status.get_details_error_info().filter(|info| info.domain == DOMAIN);
        info.and_then(|mut info| info.metadata.remove(CAUSE)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_round_trips_through_headers() {
        let cause = "m2 does not answer";
        let status = ErrorReason::NoLeader.status(Code::Unavailable, "there is no leader", cause);
        let mut headers = http::HeaderMap::new();
        status.add_header(&mut headers).unwrap();
        let received = Status::from_header_map(&headers).unwrap();
        assert_eq!(ErrorReason::from_status(&received), ErrorReason::NoLeader);
        assert_eq!(ErrorReason::cause(&received), cause);
        let plain = Status::unavailable("there is no leader");
        assert_eq!(ErrorReason::from_status(&plain), ErrorReason::Unspecified);
        assert_eq!(ErrorReason::cause(&plain), "");
    }
}
