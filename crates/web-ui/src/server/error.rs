//! Why a request was not carried out, as a status and a line of text.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use swarm_client::CallError;
use tonic::Code;

/// The answer to a request that is refused.
#[derive(Debug)]
pub struct HttpError(pub StatusCode, pub String);

impl HttpError {
    /// Nothing is there.
    pub fn not_found() -> Self {
        Self(StatusCode::NOT_FOUND, "this is not there any more".to_owned())
    }

    /// What was asked for makes no sense.
    pub fn invalid(message: String) -> Self {
        Self(StatusCode::UNPROCESSABLE_ENTITY, message)
    }
}

impl From<CallError> for HttpError {
    fn from(error: CallError) -> Self {
        let status = match &error {
            CallError::Rejected(status) => match status.code() {
                Code::PermissionDenied | Code::Unauthenticated => StatusCode::FORBIDDEN,
                Code::NotFound => StatusCode::NOT_FOUND,
                _ => StatusCode::UNPROCESSABLE_ENTITY,
            },
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.to_string())
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}
