//! Machine-readable error reasons. Servers attach a reason to the gRPC status as a standard
//! `google.rpc.ErrorInfo`. Clients match on the reason, so error messages can change freely.

use std::collections::HashMap;

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::ErrorReason;

/// `ErrorInfo` domain of these reasons.
const DOMAIN: &str = "swarm.v1";
/// Metadata key of the cause, for clients that format their own message.
const CAUSE_KEY: &str = "cause";

impl ErrorReason {
    /// Creates a status with this reason. `cause` is the variable part of the message and may be
    /// empty.
    pub fn status(self, code: Code, message: impl Into<String>, cause: &str) -> Status {
        let cause = (CAUSE_KEY.to_owned(), cause.to_owned());
        let details =
            ErrorDetails::with_error_info(self.as_str_name(), DOMAIN, HashMap::from([cause]));
        Status::with_error_details(code, message, details)
    }

    /// Returns the reason attached to `status`.
    pub fn from_status(status: &Status) -> Self {
        let info = status.get_details_error_info().filter(|info| info.domain == DOMAIN);
        info.and_then(|info| Self::from_str_name(&info.reason)).unwrap_or_default()
    }

    /// Returns the cause attached to `status`, or an empty string if there is none.
    pub fn cause(status: &Status) -> String {
        let info = status.get_details_error_info().filter(|info| info.domain == DOMAIN);
        info.and_then(|mut info| info.metadata.remove(CAUSE_KEY)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_round_trips_through_headers() {
        let cause = "m2 is not responding";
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
