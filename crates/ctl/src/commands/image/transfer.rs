//! Image transfers: pull, push, and copy between nodes.

use std::time::Duration;

use anyhow::Result;
use futures::{StreamExt, stream};
use hyper::Request;
use swarm_api::{NodeRole, RegistryAuth};
use swarm_client::engine::{Engine, api_path, empty_body};
use swarm_client::image::transfer;
pub use swarm_client::image::transfer::{copy_image, with_auth};
use swarm_reference::ImageRef;
use swarm_rpc::ListNodesRequest;
use tokio::time::timeout;

use crate::client::{Client, call};
use crate::frontend::Terminal;
use crate::output::json_progress::from_image_error;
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
    let response = engine.send(with_auth(Request::post(path), auth)?.body(empty_body())?).await?;
    display_progress(response, progress).await.map(drop)
}

/// Pushes an image from a node, using the user's stored registry credentials. Returns the pushed
/// digest.
pub async fn push(engine: &Engine, name: &str, progress: ProgressOutput) -> Result<String> {
    transfer::push(engine, name, &Terminal::new(progress)).await.map_err(from_image_error)
}

/// Returns an engine that has the image: the connected node's, or else a manager's. Workers are not
/// queried, because a worker could return any image under this name.
pub async fn find_image_source(client: &Client, image: &str) -> Option<Engine> {
    if let Some(local) = with_image(Engine::new(client, None), image).await {
        return Some(local);
    }

    // Only managers can list nodes.
    let request = ListNodesRequest { roles: vec![NodeRole::Manager.into()], ..Default::default() };
    let nodes = call!(client, list_nodes, request).ok()?.nodes;

    let probes = nodes
        .iter()
        .filter(|node| node.is_ready())
        .map(|node| with_image(Engine::new(client, Some(&node.id)), image));
    let mut sources =
        stream::iter(probes).buffer_unordered(MAX_CONCURRENCY).filter_map(std::future::ready);
    timeout(LOOKUP_TIMEOUT, sources.next()).await.ok()?
}

/// Returns `engine` if it has the image.
async fn with_image(engine: Engine, image: &str) -> Option<Engine> {
    engine.inspect_image(image).await.ok()?;
    Some(engine)
}
