//! `/plugins`: the managed plugins of this node.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use serde::de::DeserializeOwned;
use swarm_docker_types::plugin::{Plugin, PluginPrivilege};
use swarm_docker_types::progress::ProgressMessage;
use swarm_docker_types::wire::decode::decode;
use swarm_plugin::{PullRequest, normalize_name};
use swarm_reference::ImageRef;
use swarm_spec::filter::{BOOL_VALUES, is_true};
use tokio::time::timeout;

use super::images::pull::PullReporter;
use super::images::{credentials, json_progress, upload};
use crate::api::Api;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::fields::BODY_TIMEOUT;
use crate::query::Query;
use crate::redact;
use crate::route::Path;

/// Maximum size of a list of settings or privileges in bytes.
const MAX_LIST_SIZE: usize = 1 << 20;
/// Maximum `timeout` for enabling a plugin, in seconds.
const MAX_ENABLE_TIMEOUT: u64 = 3600;
/// The `capability` filter value that matches volume plugins, the only supported type.
const CAPABILITY: &str = "volumedriver";
/// Response header with the plugin's local name, which clients use to configure and enable it.
const NAME_HEADER: &str = "docker-plugin-name";

/// `GET /plugins`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<Vec<Plugin>>> {
    let filters = query.filters(&["capability", "enabled"])?;
    filters.validate(&[("enabled", BOOL_VALUES)])?;

    let plugins = api.plugins().list().into_iter().filter(|plugin| {
        filters.match_any("enabled", |value| is_true(value) == plugin.enabled)
            && filters.match_any("capability", |value| value == CAPABILITY)
    });
    Ok(Json(plugins.map(|plugin| for_caller(&api, plugin)).collect()))
}

/// `GET /plugins/{name}/json`
pub async fn inspect(State(api): State<Api>, Path(name): Path<String>) -> Result<Json<Plugin>> {
    Ok(Json(for_caller(&api, api.plugins().inspect(&name)?)))
}

/// `GET /plugins/privileges`
pub async fn privileges(
    State(api): State<Api>,
    query: Query,
    headers: HeaderMap,
) -> Result<Json<Vec<PluginPrivilege>>> {
    let remote = query.get("remote");
    Ok(Json(api.plugins().privileges(remote, credentials(&headers, remote)?).await?))
}

/// `POST /plugins/pull`
pub async fn pull(
    State(api): State<Api>,
    query: Query,
    headers: HeaderMap,
    body: Body,
) -> Result<Response> {
    let request = pull_request(&query, &headers, body).await?;
    let name = match query.get("name") {
        "" => query.get("remote"),
        alias => alias,
    };
    stream_pull(&api, normalize_name(name)?, request, false).await
}

/// `POST /plugins/{name}/upgrade`
pub async fn upgrade(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
    headers: HeaderMap,
    body: Body,
) -> Result<Response> {
    let request = pull_request(&query, &headers, body).await?;
    stream_pull(&api, api.plugins().inspect(&name)?.name, request, true).await
}

/// `POST /plugins/create`
pub async fn create(State(api): State<Api>, query: Query, body: Body) -> Result<StatusCode> {
    let create = |archive| api.plugins().create(query.get("name"), archive);
    let plugin = upload::receive(body, |_| (), create).await?;
    emit_event(&api, "create", &plugin.id, &plugin.name);
    Ok(StatusCode::CREATED)
}

/// `POST /plugins/{name}/enable`
pub async fn enable(State(api): State<Api>, Path(name): Path<String>, query: Query) -> Result<()> {
    let text = query.get("timeout");
    let timeout = match (text, text.parse()) {
        ("" | "0", _) => None,
        (_, Ok(seconds @ 1..=MAX_ENABLE_TIMEOUT)) => Some(Duration::from_secs(seconds)),
        _ => {
            let expected = format!("a number of seconds from 0 to {MAX_ENABLE_TIMEOUT}");
            return Err(Error::invalid(format!("invalid timeout '{text}': expected {expected}")));
        }
    };

    let plugin = api.plugins().enable(&name, timeout).await?;
    emit_event(&api, "enable", &plugin.id, &plugin.name);
    Ok(())
}

/// `POST /plugins/{name}/disable`
pub async fn disable(State(api): State<Api>, Path(name): Path<String>, query: Query) -> Result<()> {
    let plugin = api.plugins().disable(&name, query.flag("force")).await?;
    emit_event(&api, "disable", &plugin.id, &plugin.name);
    Ok(())
}

/// `POST /plugins/{name}/set`
pub async fn set(
    State(api): State<Api>,
    Path(name): Path<String>,
    body: Body,
) -> Result<StatusCode> {
    let assignments: Vec<String> = read_list(body).await?;
    api.plugins().set(&name, &assignments).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /plugins/{name}`
pub async fn remove(State(api): State<Api>, Path(name): Path<String>, query: Query) -> Result<()> {
    let plugin = api.plugins().remove(&name, query.flag("force")).await?;
    emit_event(&api, "remove", &plugin.id, &plugin.name);
    Ok(())
}

async fn pull_request(query: &Query, headers: &HeaderMap, body: Body) -> Result<PullRequest> {
    let privileges = read_list(body).await?;
    let remote = query.get("remote");
    let auth = credentials(headers, remote)?;
    Ok(PullRequest { remote: ImageRef::parse(remote)?, auth, privileges })
}

/// Installs or upgrades the plugin `name` and streams the progress.
async fn stream_pull(
    api: &Api,
    name: String,
    request: PullRequest,
    is_upgrade: bool,
) -> Result<Response> {
    let header = [(NAME_HEADER, name.clone())];

    let owned_api = api.clone();
    let response = json_progress::respond(api, |progress| async move {
        let plugins = owned_api.plugins();
        let remote = request.remote.familiar();

        let reporter = PullReporter::new(progress.clone(), request.remote.clone());
        let report = |step| reporter.report(&step);
        let digest = if is_upgrade {
            plugins.upgrade(&name, request, report).await?
        } else {
            plugins.pull(&name, request, report).await?
        };

        reporter.finish();
        emit_event(&owned_api, "pull", &remote, &name);
        progress.send(ProgressMessage::status(format!("Digest: {digest}"))).await;
        let status = format!("Status: Downloaded newer image for {remote}");
        progress.send(ProgressMessage::status(status)).await;
        Ok(())
    });

    Ok((header, response.await?).into_response())
}

/// Reads a request body that is a JSON array or null.
async fn read_list<T: DeserializeOwned>(body: Body) -> Result<Vec<T>> {
    let bytes = timeout(BODY_TIMEOUT, to_bytes(body, MAX_LIST_SIZE))
        .await
        .map_err(|_| Error::new(StatusCode::REQUEST_TIMEOUT, "timed out reading request body"))?
        .map_err(|error| {
            Error::invalid(format!("failed to read body of at most {MAX_LIST_SIZE} bytes: {error}"))
        })?;

    let value = serde_json::from_slice(&bytes)
        .map_err(|error| Error::invalid(format!("invalid JSON: {error}")))?;
    Ok(decode(value)?)
}

fn for_caller(api: &Api, mut plugin: Plugin) -> Plugin {
    if api.is_restricted() {
        redact::plugin(&mut plugin);
    }
    plugin
}

fn emit_event(api: &Api, action: &str, id: &str, name: &str) {
    api.events().emit(Event::local("plugin", action, id).with("name", name));
}
