//! Requests whose change can have effects on data.
//!
//! If the managers reject such a change, the response names the effects in the header [`HEADER`].
//! The page asks the user, and repeats the request with the same header.

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use swarm_client::{CallError, Client};
use swarm_spec::volume::accept;

use super::error::HttpError;
use crate::session::User;
use crate::stack::deployer::DraftError;

const HEADER: &str = "x-swarm-accept";

/// The user's client, which accepts the effects that the user has confirmed.
pub struct Changer(pub Client);

impl<S: Sync> FromRequestParts<S> for Changer {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpError> {
        let Some(user) = parts.extensions.get::<User>() else {
            return Err(HttpError(StatusCode::UNAUTHORIZED, "log in first".to_owned()));
        };

        let list = parts.headers.get(HEADER).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let names = accept::parse_list(&list.unwrap_or_default())
            .map_err(|error| HttpError::invalid(error.to_string()))?;
        Ok(Self(user.connection.client().with_accepted(names)))
    }
}

/// An error response, with the effects that the user can accept.
#[derive(Debug)]
pub struct ChangeError {
    error: HttpError,
    effects: Option<String>,
}

impl From<HttpError> for ChangeError {
    fn from(error: HttpError) -> Self {
        Self { error, effects: None }
    }
}

impl From<CallError> for ChangeError {
    fn from(error: CallError) -> Self {
        let names = error.unaccepted_effects();
        let effects = (!names.is_empty()).then(|| accept::format_list(&names));
        Self { error: error.into(), effects }
    }
}

impl From<DraftError> for ChangeError {
    fn from(error: DraftError) -> Self {
        match error {
            DraftError::Call(error) => error.into(),
            other => HttpError::from(other).into(),
        }
    }
}

impl IntoResponse for ChangeError {
    fn into_response(self) -> Response {
        match self.effects {
            Some(names) => ([(HEADER, names)], self.error).into_response(),
            None => self.error.into_response(),
        }
    }
}
