//! API clients. The browser generates the key of a new client and assembles its context file, so
//! the key is never sent.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use axum::extract::{Form, Query};
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::text::natural_sort::natural_cmp;
use swarm_api::time::{to_nanos, to_proto, unix_nanos};
use swarm_api::{ApiClient, ClientKind, ClientRole};
use swarm_client::call;
use swarm_client::config::context::{Context as ClientContext, TlsFiles};
use swarm_client::endpoint::manager_endpoints;
use swarm_rpc::{
    CreateApiClientRequest, GetClusterRequest, ListNodesRequest, RemoveApiClientRequest,
};

use super::context::{Context, Panel, Target};
use super::control::{
    ConfirmButton, FormButton, action_url, field, optional_field, required_field,
};
use super::table::{ACTIONS, ago, empty, link, link_list, table, text};
use crate::server::error::HttpError;
use crate::server::fragment_response;
use crate::view::format::time_element;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Remaining validity below which the expiry is highlighted.
const EXPIRY_WARNING: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// The consequence of revoking someone who signs in through an identity provider.
pub const REVOKED_PERSON: &str = "All sessions of this person end immediately, on every device. To \
    prevent another sign-in, also remove the access at the identity provider.";

/// Renders the clients, with one row for all sessions of a person.
pub async fn list(context: Context) -> Panel {
    let response = call!(context.client, get_cluster, GetClusterRequest {})?;
    let cluster = response.cluster.unwrap_or_default();
    let nodes: Vec<_> = context.cluster().sorted_nodes().into_iter().cloned().collect();
    let (_, is_listening) = manager_endpoints(&nodes, &cluster.remote_access());
    let clients = listed(cluster.api_clients);

    let own_name = response.caller.unwrap_or_default().name;
    let is_admin = context.permissions.is_admin();
    let rows = clients.iter().map(|client| row(client, client.name == own_name, is_admin));
    let headers = ["Client", "Role", "Can change", "Created", "Expires", ACTIONS];
    let command = "swarmctl client create --role viewer anna";
    Ok(fragment_response(html! {
        div.actions { @if is_admin { (create_button(is_listening)) } }
        @if clients.is_empty() { (empty("No clients yet. To create one:", command)) }
        @else { (table(headers, rows)) }
    }))
}

/// Returns the certificates, and the newest session of each person or job unless it has expired.
fn listed(mut clients: Vec<ApiClient>) -> Vec<ApiClient> {
    let is_session = |client: &ApiClient| client.kind() == ClientKind::Session;
    clients.retain(|client| client.is_listed() && !(is_session(client) && client.expired));

    clients.sort_by_key(|client| Reverse(client.created_at.as_ref().map(to_nanos)));
    clients.sort_by(|a, b| natural_cmp(&a.name, &b.name));
    clients.dedup_by(|a, b| a.name == b.name && a.subject_digest == b.subject_digest);
    clients
}

fn row(client: &ApiClient, is_own: bool, is_admin: bool) -> [Html; 6] {
    [
        html! { (client.name) @if is_own { " " span.badge.info { "you" } } },
        text(client.role().as_str()),
        access(client),
        ago(client.created_at.as_ref()),
        expiry(client, SystemTime::now()),
        html! { @if is_admin { (revoke_button(client, is_own)) } },
    ]
}

fn access(client: &ApiClient) -> Html {
    match client.role() {
        ClientRole::Admin => text("everything"),
        ClientRole::Viewer => html! { span.muted { "nothing" } },
        ClientRole::Operator => {
            link_list(&Vec::from_iter(client.stacks.iter().map(|stack| link("stack", stack))))
        }
    }
}

fn expiry(client: &ApiClient, now: SystemTime) -> Html {
    let expires_at = client.expires_at.as_ref();
    let expiry_nanos = expires_at.map_or(0, to_nanos);
    let expires_soon = expiry_nanos <= unix_nanos(now + EXPIRY_WARNING);
    html! {
        @if client.suspended { span.danger { "suspended" } }
        @else if client.expired || expiry_nanos <= unix_nanos(now) { span.danger { "expired" } }
        @else { span.warning[expires_soon] { (time_element(expires_at)) } }
    }
}

fn revoke_button(client: &ApiClient, is_own: bool) -> Html {
    let consequence = if is_own {
        "This is your own client. You will lose access to the cluster immediately."
    } else if client.kind() == ClientKind::Session {
        REVOKED_PERSON
    } else {
        "The client will lose access immediately. This cannot be undone."
    };
    let object = format!("client {}", client.name);
    let url = action_url(["clients", "revoke"], &client.id, "");
    ConfirmButton { verb: "Revoke", ..ConfirmButton::remove(&object, url, consequence) }.render()
}

fn create_button(is_listening: bool) -> Html {
    let roles = html! {
        select name="role" {
            option value="viewer" { "Viewer: read-only" }
            option value="operator" { "Operator: deploys stacks" }
            option value="admin" { "Admin: root on every node" }
        }
    };
    let days = html! { input type="number" name="days" value="365" min="1" max="3650" required; };

    let url = "/clients/create".to_owned();
    FormButton { verb: "Add client", title: "Add a client", url, class: "primary" }.render(&html! {
        p { "Your browser generates the key and saves it in a context file. Keep it private." }
        @if !is_listening {
            p.notice.warning {
                "No manager accepts remote clients, so the client cannot connect until you run "
                code { "swarmctl cluster update --remote-api on" } "."
            }
        }
        (required_field("Name", "name", ""))
        (field("Role", "", &roles))
        (optional_field("Stacks", "stacks", "Required for an operator, as in: shop, blog"))
        (optional_field("Permissions", "allow", "For an operator's stacks, as in: builds, port=8080"))
        (field("Validity in days", "", &days))
    })
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Role {
    Viewer,
    Operator,
    Admin,
}

/// Form data of a new client.
#[derive(Deserialize)]
pub struct CreateForm {
    name: String,
    role: Role,
    /// Stack names, separated by commas or spaces.
    #[serde(default)]
    stacks: String,
    /// Permissions, in the same format.
    #[serde(default)]
    allow: String,
    days: u16,
    /// Hex-encoded certificate signing request.
    csr: String,
}

/// Creates a client. Returns the paths and contents of the files in its context archive as JSON,
/// with an empty key.
pub async fn create(context: Context, Form(form): Form<CreateForm>) -> Result<String, HttpError> {
    let role = match form.role {
        Role::Viewer => ClientRole::Viewer,
        Role::Operator => ClientRole::Operator,
        Role::Admin => ClientRole::Admin,
    };
    let request = CreateApiClientRequest {
        name: form.name.clone(),
        role: role.into(),
        validity: Some(to_proto(DAY * u32::from(form.days))),
        csr_der: hex::decode(&form.csr)
            .map_err(|error| HttpError::invalid(format!("csr: {error}")))?,
        stacks: split_list(&form.stacks),
        allow: split_list(&form.allow),
    };

    let nodes = call!(context.client, list_nodes, ListNodesRequest::default())?.nodes;
    let cluster = call!(context.client, get_cluster, GetClusterRequest {})?.cluster;
    let remote_access = cluster.unwrap_or_default().remote_access();
    let response = call!(context.client, create_api_client, request)?;

    let client_context = ClientContext {
        description: format!("Client {}", form.name),
        name: form.name,
        hosts: manager_endpoints(&nodes, &remote_access).0,
        tls_files: Some(TlsFiles {
            ca: response.root_ca_pem,
            certificate: response.certificate_pem,
            key: String::new(),
        }),
    };
    let files =
        client_context.archive_entries().map_err(|error| HttpError::invalid(error.to_string()))?;
    serde_json::to_string(&files).map_err(|error| HttpError::invalid(error.to_string()))
}

/// Splits a list at commas and spaces.
pub fn split_list(text: &str) -> Vec<String> {
    text.split([',', ' ']).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Removes a client.
pub async fn revoke(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    call!(context.client, remove_api_client, RemoveApiClientRequest { client: target.name })?;
    Ok("Revoked the client".to_owned())
}
