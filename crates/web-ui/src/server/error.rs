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
        Self(status, explain_flags(error.to_string()))
    }
}

/// Says where a flag belongs that an error of the managers offers without its command.
fn explain_flags(message: String) -> String {
    // Quoted text, such as a whole command, is at the odd positions.
    let mut words = message.split('\'').step_by(2).flat_map(str::split_whitespace);
    match words.find(|word| word.starts_with("--")) {
        Some(word) => {
            let flag = word.trim_end_matches([',', ';', ':', ')']);
            format!("{message} ({flag} is an option of the swarmctl command, not of this page)")
        }
        None => message,
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explains_only_flags_without_a_command() {
        let message = explain_flags("use --force, or wait".into());
        assert!(message.contains("wait (--force is an option of the swarmctl"), "{message}");

        let with_command = "run 'swarmctl node rm --force w1'";
        assert_eq!(explain_flags(with_command.into()), with_command);
    }
}
