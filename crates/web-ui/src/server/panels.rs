//! Routes of the panels for history, usage and the versions of a service. See [`crate::panel`].

use axum::Router;
use axum::extract::{Extension, Path, Query, State};
use axum::response::Html;
use axum::routing::get;

use super::error::HttpError;
use super::{Server, fragment_response};
use crate::panel;
use crate::session::User;

pub fn routes() -> Router<Server> {
    Router::new()
        .route("/panel/events", get(panel_events))
        .route("/panel/failures", get(panel_failures))
        .route("/panel/usage", get(panel_usage))
        .route("/panel/versions/{name}", get(panel_versions))
        .route("/panel/settings/{name}", get(panel_settings))
}

async fn panel_events(Extension(user): Extension<User>) -> Result<Html<String>, HttpError> {
    Ok(fragment_response(panel::history::events(&user.connection.client()).await?))
}

async fn panel_failures(
    Extension(user): Extension<User>,
    Query(query): Query<panel::history::FailureQuery>,
) -> Result<Html<String>, HttpError> {
    Ok(fragment_response(panel::history::failures(&user.connection.client(), query).await?))
}

async fn panel_usage(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Query(query): Query<panel::usage::UsageQuery>,
) -> Result<Html<String>, HttpError> {
    let response =
        panel::usage::render(&user.connection.client(), server.0.live_views.cache(), &query)
            .await?;
    Ok(fragment_response(response))
}

async fn panel_versions(
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<Html<String>, HttpError> {
    let client = user.connection.client();
    Ok(fragment_response(panel::versions(&client, name, &user.permissions).await?))
}

async fn panel_settings(
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<Html<String>, HttpError> {
    Ok(fragment_response(panel::settings(&user.connection.client(), name).await?))
}
