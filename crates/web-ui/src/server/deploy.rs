//! Handlers of the Compose editor.

use axum::extract::{Extension, Form, State};
use axum::http::StatusCode;
use axum::response::Html;

use super::Server;
use super::error::HttpError;
use crate::session::User;
use crate::stack::deployer::DraftError;
use crate::stack::draft::Draft;
use crate::stack::with_warnings;

/// `POST /stacks/preview`
pub(super) async fn preview(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<Html<String>, HttpError> {
    let client = user.connection.client();
    let draft = parse(&user, &fields)?;
    Ok(Html(server.0.deployer.preview(&client, &draft).await?.into_string()))
}

/// `POST /stacks/deploy`
pub(super) async fn apply(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<String, HttpError> {
    let client = user.connection.client();
    let draft = parse(&user, &fields)?;

    let result = server.0.deployer.apply(&client, &draft).await?;
    let message = format!("Deployed revision {} of {}", result.revision, draft.stack());
    Ok(with_warnings(message, &result.warnings))
}

/// Parses the form. A conversion can be expensive, so users that the managers would deny cannot
/// start one.
fn parse(user: &User, fields: &[(String, String)]) -> Result<Draft, HttpError> {
    let draft = Draft::parse(fields).map_err(|error| HttpError::invalid(error.to_string()))?;
    if user.permissions.may_change(draft.stack()) {
        return Ok(draft);
    }

    let stack = draft.stack();
    let role = user.permissions.describe();
    Err(HttpError(
        StatusCode::FORBIDDEN,
        format!("your role ({role}) may not change stack {stack}"),
    ))
}

impl From<DraftError> for HttpError {
    fn from(error: DraftError) -> Self {
        match error {
            DraftError::Call(error) => error.into(),
            other => Self::invalid(other.to_string()),
        }
    }
}
