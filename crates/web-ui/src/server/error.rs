//! HTTP errors of the web UI.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use swarm_client::CallError;
use tonic::Code;

/// An error response with a status code and a plain-text message.
#[derive(Debug)]
pub struct HttpError(pub StatusCode, pub String);

impl HttpError {
    /// Returns a 404 error.
    pub fn not_found() -> Self {
        Self(StatusCode::NOT_FOUND, "resource not found".to_owned())
    }

    /// Returns a 422 error for an invalid request.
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
