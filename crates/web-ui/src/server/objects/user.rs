//! The Users page: the people who sign in with a password or through the identity provider.

use axum::Router;
use axum::extract::{Extension, Form, Query, State};
use axum::http::HeaderMap;
use axum::response::Response;
use axum::routing::{get, post};
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::natural_sort::natural_cmp;
use swarm_api::{ApiClient, ClientKind, ClientRole};
use swarm_client::call;
use swarm_rpc::{GetClusterRequest, InviteUserRequest, RemoveApiClientRequest, ResetUserRequest};

use super::context::{Context, Panel, Target};
use super::control::{
    ConfirmButton, FormButton, action_url, field, optional_field, required_field,
};
use super::table::{ACTIONS, ago, empty, table, text};
use crate::page::{self, Layout};
use crate::permissions::Permissions;
use crate::server::error::HttpError;
use crate::server::{Server, fragment_response};
use crate::session::User;

/// Returns the routes of the page, its panel and its actions.
pub fn routes() -> Router<Server> {
    Router::new()
        .route("/users", get(frame))
        .route("/panel/users", get(list))
        .route("/users/invite", post(invite))
        .route("/users/reset", post(reset))
        .route("/users/remove", post(remove))
}

async fn frame(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
) -> Response {
    let main = html! {
        div.page-header { h1 { "Users" } (page::list_filter()) }
        p.hint {
            "People who sign in with a password. Those who use single sign-on are listed under "
            a href="/clients" { "Clients" } " while they are signed in."
        }
        div.object-panel data-load="/panel/users" data-interval="15" {}
    };

    let layout = Layout {
        title: "Users",
        path: "/users",
        scripts: &["objects.js", "users.js"],
        styles: &["objects.css"],
        ..Layout::default()
    };
    server.render_page(layout, &user, &headers, &main)
}

async fn list(context: Context) -> Panel {
    let response = call!(context.client, get_cluster, GetClusterRequest {})?;
    let mut users = response.cluster.unwrap_or_default().api_clients;
    users.retain(|client| client.kind() == ClientKind::User);
    users.sort_by(|a, b| natural_cmp(&a.name, &b.name));

    let own_id = response.caller.unwrap_or_default().id;
    let rows = users.iter().map(|user| row(user, &own_id, &context.permissions));
    let headers = ["User", "Role", "Status", "Created", ACTIONS];
    let command = "swarmctl ui enable swarm.example.com";
    Ok(fragment_response(html! {
        div.actions { @if context.permissions.is_admin() { (invite_button()) } }
        @if users.is_empty() { (empty("No users yet. To let your team sign in:", command)) }
        @else { (table(headers, rows)) }
    }))
}

fn row(user: &ApiClient, own_id: &str, viewer: &Permissions) -> [Html; 5] {
    // Admins who reset themselves would be signed out before they have read the link.
    let is_own = user.id == own_id;
    [
        html! { (user.name) @if is_own { " " span.badge.info { "you" } } },
        text(&Permissions::of(user).describe()),
        text(if user.has_password() { "active" } else { "invited" }),
        ago(user.created_at.as_ref()),
        html! { @if viewer.is_admin() && !is_own { (reset_button(user)) (remove_button(user)) } },
    ]
}

fn invite_button() -> Html {
    let roles = html! {
        select name="role" {
            option value="viewer" { "Viewer: read-only" }
            option value="operator" { "Operator: deploys stacks" }
            option value="admin" { "Admin: root on every node" }
        }
    };

    let permissions_hint = "For an operator's stacks, as in: domain=shop.example.com, port=8080";
    let url = "/users/invite".to_owned();
    let button = FormButton { verb: "Invite user", title: "Invite a user", url, class: "primary" };
    button.render(&html! {
        p { "You get a link at which the user chooses a password." }
        (required_field("Name", "name", ""))
        (field("Role", "", &roles))
        (optional_field("Stacks", "stacks", "Required for an operator, as in: shop, blog"))
        (optional_field("Permissions", "allow", permissions_hint))
    })
}

fn reset_button(user: &ApiClient) -> Html {
    let title = format!("Reset the password of {}", user.name);
    let url = "/users/reset".to_owned();
    FormButton { verb: "Reset password", title: &title, url, class: "" }.render(&html! {
        p { "The user is signed out, and you get a link at which the user chooses a new password." }
        input type="hidden" name="name" value=(user.name);
    })
}

fn remove_button(user: &ApiClient) -> Html {
    let object = format!("user {}", user.name);
    let url = action_url(["users", "remove"], &user.id, "");
    ConfirmButton::remove(&object, url, "The user is signed out immediately.").render()
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct UserForm {
    name: String,
    role: String,
    /// Stack names, separated by commas or spaces.
    stacks: String,
    /// Permissions, in the same format.
    allow: String,
}

/// Creates a user, and returns the invitation link.
async fn invite(context: Context, Form(form): Form<UserForm>) -> Result<String, HttpError> {
    let Some(role) = ClientRole::from_name(&form.role) else {
        return Err(HttpError::invalid("the role must be viewer, operator or admin".to_owned()));
    };
    let request = InviteUserRequest {
        name: form.name,
        role: role.into(),
        stacks: super::api_client::split_list(&form.stacks),
        allow: super::api_client::split_list(&form.allow),
    };
    Ok(call!(context.client, invite_user, request)?.link)
}

/// Removes the password of a user, and returns the invitation link.
async fn reset(context: Context, Form(form): Form<UserForm>) -> Result<String, HttpError> {
    let request = ResetUserRequest { name: form.name };
    Ok(call!(context.client, reset_user, request)?.link)
}

async fn remove(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    call!(context.client, remove_api_client, RemoveApiClientRequest { client: target.name })?;
    Ok("Removed the user".to_owned())
}
