//! Routes of the stack pages, their panels and their actions.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, Form, Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use maud::html;
use serde::Deserialize;
use swarm_api::FollowSpec;
use swarm_api::limits::MAX_STACK_BYTES;
use swarm_client::stack::StackChange;
use swarm_client::{Client, call};
use swarm_rpc::{
    GetStackResponse, RemoveStackRequest, ResumeStackRequest, RollbackStackRequest,
    SuspendStackRequest, SyncStackRequest, UnfollowStackRequest,
};

use super::change::{ChangeError, Changer};
use super::error::HttpError;
use super::{Server, deploy, fragment_response};
use crate::page::{self, Layout};
use crate::session::User;
use crate::stack::{
    self, Section, clone, copy_progress, editor, follow, git, history, list, migration, source,
    summary, variables,
};
use crate::view::is_path_segment;

/// Maximum size of the editor's form. Percent-encoding roughly doubles the size of YAML.
const MAX_DRAFT_BYTES: usize = 2 * MAX_STACK_BYTES;

/// Returns the routes. The page of a stack's services is a live view.
pub fn routes() -> Router<Server> {
    Router::new()
        .route("/", get(list_page))
        .route("/stacks", get(Redirect::to("/")))
        .route("/stacks/preview", post(deploy::preview))
        .route("/stacks/deploy", get(deploy_page).post(deploy::apply))
        .route("/stacks/rehearse", post(deploy::rehearse))
        .route("/stacks/variables", post(deploy::save_variables))
        .layer(DefaultBodyLimit::max(MAX_DRAFT_BYTES))
        .route("/stacks/variable-value", post(deploy::variable_value))
        .route("/stacks/follow", get(follow_page).post(follow_repository))
        .route("/stacks/clone", post(deploy::create_clone))
        .route("/stack/{name}/logs", get(logs_page))
        .route("/stack/{name}/volumes", get(volumes_page))
        .route("/stack/{name}/snapshots", get(snapshots_page))
        .route("/stack/{name}/{section}", get(section_page).post(run_action))
        .route("/panel/stacks", get(list_panel))
        .route("/panel/migration", get(migration_panel))
        .route("/panel/service-settings/{name}", get(deploy::settings_panel))
        .route("/panel/status/{name}", get(status_panel))
        .route("/panel/progress/{name}", get(progress_panel))
        .route("/panel/stack/{name}", get(objects_panel))
        .route("/panel/stack/{name}/{section}", get(section_panel))
}

/// Returns whether `path` is a page of this module. These pages contain no data, so they do not
/// require the page key.
pub fn is_page(path: &str) -> bool {
    path.starts_with("/stack/")
        || ["/", "/stacks", "/stacks/deploy", "/stacks/follow"].contains(&path)
}

fn render(
    server: &Server,
    user: &User,
    headers: &HeaderMap,
    title: &str,
    main: &maud::Html,
) -> Response {
    let layout = Layout { title, path: "/stacks", scripts: &["stack.js"], ..Layout::default() };
    server.render_page(layout, user, headers, main)
}

fn forbidden(user: &User) -> Response {
    let text = format!("This page is not available to your role: {}.", user.permissions.describe());
    (StatusCode::FORBIDDEN, Html(page::message_page("Permission denied", &text))).into_response()
}

/// Renders a page with a form that creates a stack.
pub(super) fn form_page(
    server: &Server,
    user: &User,
    headers: &HeaderMap,
    title: &str,
    form: &maud::Html,
) -> Response {
    if !user.permissions.may_operate() {
        return forbidden(user);
    }

    let main = html! {
        div.page-header { h1 { a.parent href="/" { "Applications" } " " (title) } }
        (form)
    };
    render(server, user, headers, title, &main)
}

async fn list_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
) -> Response {
    // The navigation shows the name of the cluster, which the first request has to wait for.
    let _subscriber = server.0.live_views.cache().subscribe_when_ready().await;
    let layout = Layout { title: "Applications", path: "/", ..Layout::default() };
    server.render_page(layout, &user, &headers, &list::page(&user.permissions))
}

async fn logs_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let layout = tab_layout(&name, &["logs.js"])?;
    let logs = page::log_panel(&format!("/log?stack={name}"));
    let main = html! { (stack::header(&name, "/logs")) (logs) };
    Ok(server.render_page(layout, &user, &headers, &main))
}

async fn volumes_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let layout = tab_layout(&name, &["objects.js"])?;
    let main = html! {
        (stack::header(&name, "/volumes"))
        div.object-panel data-load={ "/panel/volumes/stack/" (name) } data-interval="2" {}
    };
    Ok(server.render_page(layout, &user, &headers, &main))
}

async fn snapshots_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let layout = tab_layout(&name, &["objects.js"])?;
    let main = html! {
        (stack::header(&name, "/snapshots"))
        div.object-panel data-load={ "/panel/snapshots/" (name) } data-interval="2" {}
    };
    Ok(server.render_page(layout, &user, &headers, &main))
}

/// Returns the layout of a tab, unless the name could alter the URLs that the tab requests.
fn tab_layout<'a>(stack: &'a str, scripts: &'a [&'a str]) -> Result<Layout<'a>, HttpError> {
    let layout = Layout { title: stack, path: "/stacks", scripts, ..Layout::default() };
    is_path_segment(stack).then_some(layout).ok_or_else(HttpError::not_found)
}

async fn deploy_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
) -> Response {
    let form = editor::form("", &GetStackResponse::default(), &user.permissions);
    form_page(&server, &user, &headers, "Deploy a stack", &form)
}

async fn follow_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
) -> Response {
    let form = follow::form("", &FollowSpec::default(), &user.permissions);
    form_page(&server, &user, &headers, "Follow a repository", &form)
}

#[derive(Deserialize)]
struct RevisionQuery {
    #[serde(default)]
    revision: u64,
    /// State of the stack at the preview of a rollback.
    #[serde(default)]
    state: String,
}

async fn section_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Path((name, section)): Path<(String, String)>,
    Query(query): Query<RevisionQuery>,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    if !is_path_segment(&name) {
        return Err(HttpError::not_found());
    }
    let section = Section::parse(&section).ok_or_else(HttpError::not_found)?;
    if section.is_change() && !user.permissions.may_change(&name) {
        return Ok(forbidden(&user));
    }

    Ok(render(&server, &user, &headers, &name, &section.page(&name, query.revision)))
}

async fn list_panel(
    State(server): State<Server>,
    Extension(user): Extension<User>,
) -> Result<Html<String>, HttpError> {
    let client = user.connection.client();
    let cache = server.0.live_views.cache();
    Ok(fragment_response(list::panel(&client, cache, &user.permissions).await?))
}

async fn migration_panel(Extension(user): Extension<User>) -> Result<Html<String>, HttpError> {
    Ok(fragment_response(migration::panel(&user.connection.client()).await?))
}

async fn status_panel(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<Html<String>, HttpError> {
    let stack = stack::get(&user.connection.client(), &name, 0).await?;
    let cache = server.0.live_views.cache();
    let _subscriber = cache.subscribe_when_ready().await;
    Ok(fragment_response(summary::status(&cache.read(), &name, &stack, &user.permissions)))
}

async fn progress_panel(State(server): State<Server>, Path(name): Path<String>) -> Html<String> {
    let cache = server.0.live_views.cache();
    let _subscriber = cache.subscribe_when_ready().await;
    fragment_response(copy_progress::render(cache.read().volumes.values(), &name))
}

async fn objects_panel(
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<Html<String>, HttpError> {
    let stack = stack::get(&user.connection.client(), &name, 0).await?;
    Ok(fragment_response(summary::objects(&stack)))
}

async fn section_panel(
    Extension(user): Extension<User>,
    Path((name, section)): Path<(String, String)>,
    Query(RevisionQuery { revision, .. }): Query<RevisionQuery>,
) -> Result<Html<String>, HttpError> {
    let client = user.connection.client();
    let permissions = &user.permissions;
    let load = || stack::get(&client, &name, revision);

    let markup = match Section::parse(&section).ok_or_else(HttpError::not_found)? {
        Section::Source => source::render(&load().await?, revision),
        Section::Edit => editor::for_stack(&name, &load().await?, permissions),
        Section::History => history::table(&name, &load().await?, permissions.may_change(&name)),
        Section::Changes => history::changes(&client, &name, revision).await?,
        Section::Rollback => history::rollback(&client, &name, revision).await?,
        Section::Git => git::render(&name, &load().await?, permissions),
        Section::Variables => variables::render(&name, &load().await?, permissions),
        Section::Clone => clone::form(&name),
        Section::Follow => {
            let spec = load().await?.follow.and_then(|follow| follow.spec);
            follow::form(&name, &spec.unwrap_or_default(), permissions)
        }
    };
    Ok(fragment_response(markup))
}

async fn follow_repository(
    Extension(user): Extension<User>,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<String, HttpError> {
    let request = follow::parse(&fields).map_err(|error| HttpError::invalid(error.to_string()))?;
    let message = format!("Following {}", request.stack);

    let client = user.connection.client();
    let response = call!(client, follow_stack, request)?;
    Ok(stack::with_warnings(message, &response.warnings))
}

async fn run_action(
    Changer(client): Changer,
    Path((name, action)): Path<(String, String)>,
    Query(query): Query<RevisionQuery>,
) -> Result<String, ChangeError> {
    let stack = name.clone();

    let outcome = match action.as_str() {
        "rollback" => return roll_back(&client, stack, query).await,
        "remove" => return Ok(remove(&client, RemoveStackRequest { stack, purge: false }).await?),
        "purge" => return Ok(purge(&client, stack).await?),
        "sync" => call!(client, sync_stack, SyncStackRequest { stack }).map(|_| "Syncing"),
        "suspend" => {
            call!(client, suspend_stack, SuspendStackRequest { stack }).map(|_| "Suspended")
        }
        "resume" => call!(client, resume_stack, ResumeStackRequest { stack }).map(|_| "Resumed"),
        "unfollow" => {
            call!(client, unfollow_stack, UnfollowStackRequest { stack }).map(|_| "Unfollowed")
        }
        _ => return Err(HttpError::not_found().into()),
    };
    Ok(format!("{} {name}", outcome?))
}

async fn roll_back(
    client: &Client,
    stack: String,
    query: RevisionQuery,
) -> Result<String, ChangeError> {
    if query.state.is_empty() {
        return Err(HttpError::invalid("preview the rollback before you apply it".into()).into());
    }

    let message = format!("Rolled back {stack} to revision {}", query.revision);
    let request = RollbackStackRequest {
        stack,
        revision: query.revision,
        expected_state: query.state,
        ..RollbackStackRequest::default()
    };
    let result = StackChange::Rollback(request).commit(client).await?;
    Ok(stack::with_warnings(message, &result.warnings))
}

/// Deletes what a removal has kept. The dialog for that does not cover a stack that runs again.
async fn purge(client: &Client, stack: String) -> Result<String, HttpError> {
    if !stack::get(client, &stack, 0).await?.is_removed {
        return Err(HttpError::invalid(format!("stack {stack} is deployed: remove it first")));
    }
    remove(client, RemoveStackRequest { stack, purge: true }).await
}

async fn remove(client: &Client, request: RemoveStackRequest) -> Result<String, HttpError> {
    let message = format!("Removed {}", request.stack);
    let response = call!(client, remove_stack, request)?;
    if response.errors.is_empty() {
        return Ok(message);
    }
    Err(HttpError::invalid(format!(
        "some objects were not removed: {}",
        response.errors.join("; ")
    )))
}
