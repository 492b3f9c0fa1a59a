//! Image transfers: pull, push, and copy between nodes.

use std::time::Duration;

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Builder;
use hyper::{Method, Request};
use swarm_api::{ListNodesRequest, NodeRole, RegistryAuth};
use swarm_client::engine::{Body, Engine, api_path, empty_body, stream_body};
use swarm_docker_types::auth::AuthConfig;
use swarm_reference::ImageRef;
use tokio::time::timeout;

use crate::client::{Client, call};
use crate::output::json_progress::{ProgressOutput, display_progress};
use crate::registry_auth;

/// Maximum number of nodes queried concurrently for an image.
const MAX_CONCURRENCY: usize = 32;
/// Timeout for finding an image on another node before falling back to the registry.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Pulls an image on a node, using the user's stored registry credentials.
pub async fn pull(
    engine: &Engine,
    image: &str,
    platform: &str,
    progress: ProgressOutput,
) -> Result<()> {
    let reference = ImageRef::parse(image)?.to_string();
    let auth = registry_auth::try_auth_for(&reference).await;
    pull_with_auth(engine, &reference, platform, auth, progress).await
}

/// Like [`pull`], with explicit credentials.
pub async fn pull_with_auth(
    engine: &Engine,
    reference: &str,
    platform: &str,
    auth: Option<RegistryAuth>,
    progress: ProgressOutput,
) -> Result<()> {
    let path = api_path(&["images", "create"], &[("fromImage", reference), ("platform", platform)]);
    let response = engine.send(request_with_auth(path, auth)?).await?;
    display_progress(response, progress).await.map(drop)
}

/// Pushes an image from a node, using the user's stored registry credentials.
pub async fn push(engine: &Engine, name: &str, progress: ProgressOutput) -> Result<()> {
    let auth = registry_auth::try_auth_for(name).await;
    let request = request_with_auth(api_path(&["images", name, "push"], &[]), auth)?;
    display_progress(engine.send(request).await?, progress).await.map(drop)
}

/// Builds a POST request with the `X-Registry-Auth` header that Docker clients send.
fn request_with_auth(path: String, auth: Option<RegistryAuth>) -> Result<Request<Body>> {
    Ok(with_auth(Request::post(path), auth)?.body(empty_body())?)
}

/// Adds the `X-Registry-Auth` header to a request.
pub fn with_auth(request: Builder, auth: Option<RegistryAuth>) -> Result<Builder> {
    let credentials = serde_json::to_vec(&AuthConfig::from(auth.unwrap_or_default()))?;
    Ok(request.header("X-Registry-Auth", URL_SAFE.encode(credentials)))
}

/// Returns an engine that has the image: the connected node's, or else a manager's. Workers are not queried, because a worker
/// could return any image under this name.
pub async fn find_image_source(client: &Client, image: &str) -> Option<Engine> {
    let probe = |engine: Engine| async move {
        let result = engine.inspect_image(image).await;
        result.ok().map(|_| engine)
    };
    if let Some(local) = probe(Engine::new(client, None)).await {
        return Some(local);
    }
    // Only managers can list nodes.
    let request = ListNodesRequest { roles: vec![NodeRole::Manager.into()], ..Default::default() };
    let nodes = call!(client, list_nodes, request).ok()?.nodes;
    let ready = nodes.iter().filter(|node| node.is_ready());
    let probes = ready.map(|node| probe(Engine::new(client, Some(&node.id))));
    let mut results = stream::iter(probes).buffer_unordered(MAX_CONCURRENCY);
    let first = async {
        while let Some(engine) = results.next().await {
            if engine.is_some() {
                return engine;
            }
        }
        None
    };
    timeout(LOOKUP_TIMEOUT, first).await.ok().flatten()
}

/// Copies an image between nodes. Returns `false` if the source node does not have the image. The source node controls
/// the tags in the archive, so `with_tags` must be `false` unless that node is trusted.
pub async fn copy_image(from: &Engine, to: &Engine, image: &str, with_tags: bool) -> Result<bool> {
    let archive =
        match from.request(Method::GET, api_path(&["images", "get"], &[("names", image)])).await {
            Ok(archive) => archive.into_body().into_data_stream(),
            Err(error) if error.is_not_found() => return Ok(false),
            Err(error) => return Err(error.into()),
        };
    let query = [("quiet", "1"), ("untagged", if with_tags { "0" } else { "1" })];
    let request = Request::post(api_path(&["images", "load"], &query))
        .header(CONTENT_TYPE, "application/x-tar");
    let body = stream_body(archive.map_err(std::io::Error::other));
    display_progress(to.send(request.body(body)?).await?, ProgressOutput::Quiet).await?;
    Ok(true)
}
