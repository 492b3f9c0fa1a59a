//! The Users page: the people who sign in with a password or through the identity provider.

use axum::Router;
use axum::extract::{Extension, Form, Query, State};
use axum::http::HeaderMap;
use axum::response::Response;
use axum::routing::{get, post};
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::ClientRole;
use swarm_api::ingress::site::VISITOR;
use swarm_client::{call, people};
use swarm_rpc::{
    GetClusterRequest, InviteUserRequest, PersonStatus, RemoveApiClientRequest,
    RequireSecondFactorRequest, ResetUserRequest,
};

use super::api_client::{REVOKED_PERSON, split_list};
use super::context::{Context, Panel, Target};
use super::control::{
    ConfirmButton, FormButton, action_url, checkbox, field, optional_field, required_field,
};
use super::table::{ACTIONS, ago, empty, table, text};
use crate::cluster::stack_name;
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
        .route("/users/second-factor", post(require_second_factor))
}

async fn frame(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
) -> Response {
    let main = html! {
        div.page-header { h1 { "Users" } (page::list_filter()) }
        p.hint { "People who sign in with a password, or have recently used single sign-on." }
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
    let response = people::list(&context.client).await?;
    let caller = call!(context.client, get_cluster, GetClusterRequest {})?.caller;

    let own_name = caller.unwrap_or_default().name;
    let is_admin = context.permissions.is_admin();
    let rows = response.people.iter().map(|person| row(person, person.name == own_name, is_admin));
    let headers = ["User", "Role", "Status", "Sign-in", "Created", ACTIONS];
    let command = "swarmctl ui enable swarm.example.com";
    Ok(fragment_response(html! {
        div.actions {
            @if is_admin { (invite_button()) (requirement_button(response.requires_second_factor)) }
        }
        @if response.people.is_empty() { (empty("No users yet. To let your team sign in:", command)) }
        @else { (table(headers, rows)) }
    }))
}

fn row(person: &PersonStatus, is_own: bool, is_admin: bool) -> [Html; 6] {
    let role = person.with_role().map(|client| Permissions::of(client).describe());
    [
        html! { (person.name) @if is_own { " " span.badge.info { "you" } } },
        text(role.as_deref().unwrap_or(VISITOR)),
        html! { span.warning[person.invitation_expired] { (person.status()) } },
        text(person.method()),
        ago(person.created_at.as_ref()),
        actions(person, is_own, is_admin),
    ]
}

fn actions(person: &PersonStatus, is_own: bool, is_admin: bool) -> Html {
    // Admins who reset themselves would be signed out before they have read the link.
    let may_manage = is_admin && !is_own;
    let may_set_up = is_own && person.has_second_factor == Some(false);
    let is_user = person.user().is_some();
    html! {
        @if may_set_up { a href="/login/second-factor" { "Set up a second factor" } }
        @if may_manage && is_user { (reset_button(person)) (remove_button(person)) }
        @if may_manage && !is_user { (revoke_button(person)) }
    }
}

fn requirement_button(is_required: bool) -> Html {
    let (verb, consequence) = if is_required {
        ("Make second factor optional", "Users who have a second factor keep it.")
    } else {
        (
            "Require second factor",
            "Users without one, which may include you, are signed out. They set one up when they \
             sign in again.",
        )
    };
    let required = if is_required { "false" } else { "true" };

    let url = "/users/second-factor".to_owned();
    FormButton { verb, title: verb, url, class: "" }.render(&html! {
        p { (consequence) }
        input type="hidden" name="required" value=(required);
    })
}

fn invite_button() -> Html {
    let roles = html! {
        select name="role" {
            option value="viewer" { "Viewer: read-only" }
            option value="operator" { "Operator: deploys stacks" }
            option value="admin" { "Admin: root on every node" }
            option value=(VISITOR) { "Visitor: only opens sites" }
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
        (checkbox("The operator creates a stack that does not exist yet", "new_stack"))
        (optional_field("Permissions", "allow", permissions_hint))
    })
}

fn reset_button(user: &PersonStatus) -> Html {
    let title = format!("Reset the password of {}", user.name);
    let url = "/users/reset".to_owned();
    FormButton { verb: "Reset password", title: &title, url, class: "" }.render(&html! {
        p {
            "The user is signed out and loses the second factor. You get a link at which the user "
            "chooses a new password."
        }
        input type="hidden" name="name" value=(user.name);
    })
}

fn remove_button(user: &PersonStatus) -> Html {
    let object = format!("user {}", user.name);
    let url = action_url(["users", "remove"], &user.id, "");
    ConfirmButton::remove(&object, url, "The user is signed out immediately.").render()
}

fn revoke_button(person: &PersonStatus) -> Html {
    let object = format!("user {}", person.name);
    let url = action_url(["users", "remove"], &person.id, "");
    ConfirmButton { verb: "Revoke", ..ConfirmButton::remove(&object, url, REVOKED_PERSON) }.render()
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
    /// Confirms that a stack which does not exist is not a typing error.
    new_stack: bool,
}

/// Creates a user, and returns the invitation link.
async fn invite(context: Context, Form(form): Form<UserForm>) -> Result<String, HttpError> {
    let visitor = form.role == VISITOR;
    let Some(role) = ClientRole::from_name(&form.role).or(visitor.then_some(ClientRole::Viewer))
    else {
        let message = "the role must be visitor, viewer, operator or admin";
        return Err(HttpError::invalid(message.to_owned()));
    };
    let stacks = split_list(&form.stacks);
    if role == ClientRole::Operator && !form.new_stack {
        check_stacks_exist(&context, &stacks)?;
    }

    let allow = split_list(&form.allow);
    let request = InviteUserRequest { name: form.name, role: role.into(), stacks, allow, visitor };
    Ok(call!(context.client, invite_user, request)?.link)
}

fn check_stacks_exist(context: &Context, stacks: &[String]) -> Result<(), HttpError> {
    let cluster = context.cluster();
    let exists =
        |stack: &str| cluster.services.values().any(|service| stack_name(service) == stack);
    match stacks.iter().find(|stack| !exists(stack)) {
        Some(stack) => Err(HttpError::invalid(format!(
            "stack {stack} does not exist: correct the name, or confirm that the operator creates it"
        ))),
        None => Ok(()),
    }
}

/// Removes the password of a user, and returns the invitation link.
async fn reset(context: Context, Form(form): Form<UserForm>) -> Result<String, HttpError> {
    let request = ResetUserRequest { name: form.name };
    Ok(call!(context.client, reset_user, request)?.link)
}

async fn remove(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    let request = RemoveApiClientRequest { client: target.name };
    let notes = call!(context.client, remove_api_client, request)?.notes;
    Ok([vec!["Removed the user.".to_owned()], notes].concat().join(" "))
}

#[derive(Deserialize)]
struct RequirementForm {
    required: bool,
}

async fn require_second_factor(
    context: Context,
    Form(RequirementForm { required }): Form<RequirementForm>,
) -> Result<String, HttpError> {
    call!(context.client, require_second_factor, RequireSecondFactorRequest { required })?;
    Ok(format!("A second factor is now {}", if required { "required" } else { "optional" }))
}
