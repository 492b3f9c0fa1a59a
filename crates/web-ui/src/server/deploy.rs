//! Handlers of the Compose editor, and of the forms for settings, variables and clones.

use axum::extract::{Extension, Form, Path, State};
use axum::http::StatusCode;
use axum::response::Html;
use swarm_client::call;
use swarm_rpc::{ApplyStackRequest, RevealStackVariablesRequest, UpdateStackVariablesRequest};

use super::change::{ChangeError, Changer};
use super::error::HttpError;
use super::{Server, fragment_response};
use crate::session::User;
use crate::stack::deployer::DraftError;
use crate::stack::draft::Draft;
use crate::stack::form::Fields;
use crate::stack::{clone, settings, with_warnings};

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
    Changer(client): Changer,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<String, ChangeError> {
    let draft = parse(&user, &fields)?;

    let result = server.0.deployer.apply(&client, &draft).await?;
    let stack = draft.stack();
    let message = if result.changes.is_empty() {
        format!(
            "Saved. No object of {stack} had to change, and it is at revision {}",
            result.revision
        )
    } else {
        format!("Deployed revision {} of {stack}", result.revision)
    };
    Ok(with_warnings(message, &result.warnings))
}

/// `POST /stacks/rehearse`. Responds with the report, whose status tells whether the rehearsal passed.
pub(super) async fn rehearse(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Changer(client): Changer,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<String, ChangeError> {
    let draft = parse(&user, &fields)?;
    let allow = Fields(&fields).lines("rehearse_allow");

    let rehearsal = server.0.deployer.rehearse(&client, &draft, allow).await?;
    let mut report = rehearsal.to_string();
    for warning in &rehearsal.warnings {
        report.push('\n');
        report.push_str(&swarm_api::text::warning::with_prefix(warning));
    }

    match rehearsal.failure {
        None => Ok(report),
        Some(_) => Err(HttpError::invalid(report).into()),
    }
}

/// `POST /stacks/clone`
pub(super) async fn create_clone(
    Changer(client): Changer,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<String, ChangeError> {
    let clone = clone::parse(&fields).map_err(|error| HttpError::invalid(error.to_string()))?;
    let message = format!("Deployed the clone {}", clone.name);

    let request = ApplyStackRequest { clone_request: Some(clone), ..Default::default() };
    let result = swarm_client::clone::create(&client, request, &|_| {}).await;
    Ok(with_warnings(message, &result.map_err(DraftError::from)?.warnings))
}

/// `POST /stacks/variables`
pub(super) async fn save_variables(
    Extension(user): Extension<User>,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<String, HttpError> {
    let client = user.connection.client();
    let draft = parse(&user, &fields)?;

    let stack = draft.stack().to_owned();
    let message = format!("Saved the variables of {stack}");
    let request = UpdateStackVariablesRequest { stack, changes: Some(draft.variables) };
    call!(client, update_stack_variables, request)?;
    Ok(message)
}

/// `POST /stacks/variable-value`. The managers authorize and audit the request.
pub(super) async fn variable_value(
    Extension(user): Extension<User>,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<String, HttpError> {
    let client = user.connection.client();
    let stack = Fields(&fields).first("stack");
    let name = Fields(&fields).first("variable");

    let request = RevealStackVariablesRequest { stack: stack.to_owned(), ..Default::default() };
    let revealed = call!(client, reveal_stack_variables, request)?;
    let value = revealed.value(name).map(str::to_owned);
    value.ok_or_else(|| HttpError::invalid(format!("stack {stack} has no variable {name:?}")))
}

/// `GET /panel/service-settings/{name}`
pub(super) async fn settings_panel(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<Html<String>, HttpError> {
    let client = user.connection.client();
    let converter = &server.0.deployer.converter;
    Ok(fragment_response(settings::panel(&client, converter, name, &user.permissions).await?))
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
