//! Routes of the pages with live content, and of their actions on services and nodes.

use axum::Router;
use axum::extract::{Extension, Form, Path, State};
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;

use super::Server;
use super::change::{ChangeError, Changer};
use super::error::HttpError;
use crate::action::{ServiceAction, set_availability};
use crate::page::{self, Layout};
use crate::session::User;
use crate::view::View;

pub fn routes() -> Router<Server> {
    Router::new()
        .route("/map", get(view_page))
        .route("/services", get(view_page))
        .route("/nodes", get(view_page))
        .route("/volumes", get(view_page))
        .route("/events", get(view_page))
        .route("/service/{name}", get(view_page))
        .route("/node/{id}", get(view_page))
        .route("/task/{id}", get(view_page))
        .route("/stack/{name}", get(view_page))
        .route("/usage", get(usage_page))
        .route("/service/{name}/{action}", get(service_tab).post(run_service_action))
        .route("/node/{id}/{action}", post(run_node_action))
}

async fn view_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let view = View::from_path(uri.path()).ok_or_else(HttpError::not_found)?;
    let (state, content) = server.0.live_views.snapshot(&view, &user.permissions).await;
    let cluster = server.0.live_views.cache().read();
    let title = view.title(&cluster);
    let main = maud::html! {
        (page::live_header(&view, &cluster))
        (page::live_page(&view, &state, &content))
        (page::panels(&view, &cluster, &user.permissions))
    };
    drop(cluster);

    let (scripts, styles): (&[&str], &[&str]) = match view {
        View::Map | View::Services | View::Events => (&["map.js"], &[]),
        View::Node(_) => (&["charts.js"], &[]),
        View::Stack(_) | View::Service(_) | View::Nodes => (&[], &[]),
        View::Volumes => (&["objects.js"], &[]),
        View::Task(_) => (&["xterm.js", "xterm-fit.js", "logs.js", "terminal.js"], &["xterm.css"]),
    };

    let layout = Layout { title: &title, path: uri.path(), scripts, styles, ..Layout::default() };
    Ok(server.render_page(layout, &user, &headers, &main))
}

async fn service_tab(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let (name, tab) = page::service::parse_tab(uri.path()).ok_or_else(HttpError::not_found)?;
    let panels = page::service::panels(name, tab).ok_or_else(HttpError::not_found)?;
    let cache = server.0.live_views.cache();
    let _subscriber = cache.subscribe_when_ready().await;
    let header = page::service::header(&cache.read(), name, tab);

    let scripts = match tab {
        "/metrics" => &["charts.js"],
        "/settings" => &["stack.js"],
        _ => &["logs.js"],
    };
    let layout = Layout { title: name, path: uri.path(), scripts, ..Layout::default() };
    Ok(server.render_page(layout, &user, &headers, &maud::html! { (header) (panels) }))
}

async fn usage_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
) -> Response {
    let layout =
        Layout { title: "Usage", path: "/usage", scripts: &["charts.js"], ..Layout::default() };
    server.render_page(layout, &user, &headers, &page::usage_page())
}

/// Form data of a service action.
#[derive(Deserialize)]
struct ActionForm {
    #[serde(default)]
    value: String,
}

async fn run_service_action(
    Changer(client): Changer,
    Path((name, action)): Path<(String, String)>,
    Form(form): Form<ActionForm>,
) -> Result<String, ChangeError> {
    let action = ServiceAction::parse(&action, &form.value)
        .map_err(|error| HttpError::invalid(error.to_string()))?;
    Ok(action.execute(&client, &name).await?)
}

async fn run_node_action(
    Changer(client): Changer,
    Path((id, action)): Path<(String, String)>,
) -> Result<String, ChangeError> {
    Ok(set_availability(&client, &id, &action).await?)
}
