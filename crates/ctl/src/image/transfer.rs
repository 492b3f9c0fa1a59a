//! Brings images to a node, from their registry or from another node, and to registries.

use std::time::Duration;

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use serde_json::json;
use swarm_api::image::ImageRef;
use swarm_api::{ListNodesRequest, NodeRole, RegistryAuth};
use tokio::time::timeout;

use crate::client::{Client, ask};
use crate::engine::steps::{Show, follow};
use crate::engine::{Engine, is_refused, nothing, path, pieces};
use crate::registry;

/// Nodes that are asked for an image at the same time.
const AT_ONCE: usize = 32;
/// Who has not found an image on another node by then gets it from its registry.
const ANSWER: Duration = Duration::from_secs(3);

/// Has a node pull an image, with the user's login at its registry.
pub async fn pull(engine: &Engine, image: &str, platform: &str, show: Show) -> Result<()> {
    let reference = ImageRef::parse(image)?.to_string();
    let auth = registry::auth_if_any(&reference).await;
    pull_as(engine, &reference, platform, auth, show).await
}

/// Like [`pull`], with the credentials given.
pub async fn pull_as(
    engine: &Engine,
    reference: &str,
    platform: &str,
    auth: Option<RegistryAuth>,
    show: Show,
) -> Result<()> {
    let path = path(&["images", "create"], &[("fromImage", reference), ("platform", platform)]);
    let answer = engine.send(with_login(path, auth).body(nothing())?).await?;
    follow(answer, show).await.map(drop)
}

/// Has a node push an image by one of its names, with the user's login at that registry.
pub async fn push(engine: &Engine, name: &str, show: Show) -> Result<()> {
    let auth = registry::auth_if_any(name).await;
    let request = with_login(path(&["images", name, "push"], &[]), auth).body(nothing())?;
    follow(engine.send(request).await?, show).await.map(drop)
}

/// A request with the credentials for a registry, as Docker's clients send them.
fn with_login(path: String, auth: Option<RegistryAuth>) -> hyper::http::request::Builder {
    let auth = auth.unwrap_or_default();
    let login = json!({
        "username": auth.username,
        "password": auth.password,
        "identitytoken": auth.identity_token,
    });
    let login = URL_SAFE.encode(login.to_string());
    Request::post(path).header(HOST, "node").header("X-Registry-Auth", login)
}

/// Returns an engine that has the image: the connected node's, or else a manager's. Workers are not queried, because a worker
/// could return any image under this name.
pub async fn holder(client: &Client, image: &str) -> Option<Engine> {
    let has = |engine: Engine| async move {
        let shown = engine.get(path(&["images", image, "json"], &[])).await;
        shown.ok().map(|_| engine)
    };
    if let Some(here) = has(Engine::of(client, None)).await {
        return Some(here);
    }
    // A node that is no manager knows no others.
    let request = ListNodesRequest { roles: vec![NodeRole::Manager.into()], ..Default::default() };
    let nodes = ask!(client, list_nodes, request).ok()?.nodes;
    let ready = nodes.iter().filter(|node| node.is_ready());
    let asked = ready.map(|node| has(Engine::of(client, Some(&node.id))));
    let mut answers = stream::iter(asked).buffer_unordered(AT_ONCE);
    let first = async {
        while let Some(answer) = answers.next().await {
            if answer.is_some() {
                return answer;
            }
        }
        None
    };
    timeout(ANSWER, first).await.ok().flatten()
}

/// Copies an image from one node to another. False if the first does not have it. The source decides which tags its archive has,
/// so `with_tags` must be false unless it is trusted.
pub async fn copy(from: &Engine, to: &Engine, image: &str, with_tags: bool) -> Result<bool> {
    let archive = match from.ask(Method::GET, path(&["images", "get"], &[("names", image)])).await {
        Ok(archive) => archive.into_body().into_data_stream(),
        Err(error) if is_refused(&error, StatusCode::NOT_FOUND) => return Ok(false),
        Err(error) => return Err(error),
    };
    let query = [("quiet", "1"), ("untagged", if with_tags { "0" } else { "1" })];
    let request = Request::post(path(&["images", "load"], &query)).header(HOST, "node");
    let request = request.header(CONTENT_TYPE, "application/x-tar");
    let body = pieces(archive.map_err(std::io::Error::other));
    follow(to.send(request.body(body)?).await?, Show::Nowhere).await?;
    Ok(true)
}
