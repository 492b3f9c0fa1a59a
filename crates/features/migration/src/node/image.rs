//! Provides the images that Docker runs to this node's engine.
//!
//! An image from a registry keeps its reference. Any other is exported from Docker. It gets a tag,
//! which exempts it from garbage collection, and lets other nodes keep a spare copy. As for every
//! image, the trust policy applies when a service is stored and when a container is created.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, TryStreamExt};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use serde::Deserialize;
use swarm_agent::images::fetch::FetchError;
use swarm_client::engine::{api_path, empty_body};
use swarm_docker_source::{Docker, DockerError};
use swarm_image::{Image, ImageConfig, ImageError, LoadOptions};
use swarm_reference::{ImageRef, is_image_id};
use swarm_rpc::ImportImageRequest;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::io::StreamReader;

use super::Host;
use super::error::NodeError;

/// Time without a progress message after which a fetch is given up. An active fetch sends one every
/// ten seconds, while the retries for an unreachable registry would take a minute.
const FETCH_STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for which a failed fetch is not repeated. The leader repeats its prefetches while it prepares
/// a move, and would wait for each of them again.
const FETCH_RETRY_DELAY: Duration = Duration::from_secs(600);
/// Time limit for an export, so that repeated calls do not join a hanging one forever.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum number of imports that are running, or whose result no call has received.
const MAX_IMPORTS: usize = 64;
/// Repository for an image that Docker's spec identifies only by its ID.
pub(crate) const UNNAMED_REPOSITORY: &str = "migrated";
/// Number of hexadecimal digits of an image ID in a generated tag.
const SHORT_ID_LEN: usize = 12;

type Import = Shared<BoxFuture<'static, Result<String, NodeError>>>;

/// The imports of a node.
pub(super) struct ImageImports {
    host: Arc<Host>,
    /// Keyed by the reference and the container ID.
    imports: Mutex<HashMap<(String, String), Import>>,
    failed_fetches: Arc<FailedFetches>,
}

/// The times of the recent failures, by reference.
#[derive(Default)]
struct FailedFetches(Mutex<HashMap<String, Instant>>);

impl FailedFetches {
    fn insert(&self, reference: &str) {
        let mut failures = self.0.lock();
        failures.retain(|_, failed_at| failed_at.elapsed() < FETCH_RETRY_DELAY);
        failures.insert(reference.to_owned(), Instant::now());
    }

    fn contains(&self, reference: &str) -> bool {
        let failed_at = self.0.lock().get(reference).copied();
        failed_at.is_some_and(|failed_at| failed_at.elapsed() < FETCH_RETRY_DELAY)
    }
}

impl ImageImports {
    pub(super) fn new(host: Arc<Host>) -> Self {
        Self { host, imports: Mutex::default(), failed_fetches: Arc::default() }
    }

    /// Starts or joins an import, and returns the reference of the image in this cluster. The import
    /// continues if the future is dropped.
    pub(super) async fn import(&self, request: ImportImageRequest) -> Result<String, NodeError> {
        let key = (request.reference.clone(), request.container_id.clone());
        let import = {
            let mut imports = self.imports.lock();
            if imports.len() >= MAX_IMPORTS && !imports.contains_key(&key) {
                imports.retain(|_, import| import.clone().now_or_never().is_none());
                return Err(NodeError::transient("too many images are being imported"));
            }
            imports.entry(key.clone()).or_insert_with(|| self.start(request)).clone()
        };

        let result = import.await;
        self.imports.lock().remove(&key);
        result
    }

    fn start(&self, request: ImportImageRequest) -> Import {
        let host = self.host.clone();
        let failed_fetches = self.failed_fetches.clone();
        let task = self.host.spawn_transfer(async move {
            let import = import(&host, &failed_fetches, &request);
            let result = host.cancel.run_until_cancelled(import).await;
            result.unwrap_or_else(|| Err(NodeError::stopping()))
        });
        task.map(|result| result.map_err(NodeError::transient)?).boxed().shared()
    }
}

async fn import(
    host: &Host,
    failed_fetches: &FailedFetches,
    request: &ImportImageRequest,
) -> Result<String, NodeError> {
    let reference = parse_reference(&request.reference)?;
    let is_pinned = reference.as_ref().is_some_and(|reference| reference.digest.is_some());
    if is_pinned && ensure_pinned(host, failed_fetches, request).await? {
        return Ok(request.reference.clone());
    }

    let docker = host.docker();
    docker.info().await?;
    let original = inspect(&docker, request).await?;
    if let Some(reference) = &reference
        && reference.tag.is_some()
        && let Ok(image) = host.engine.images().get(&reference.tagged_name()).await
        && original.matches(&image)
    {
        return Ok(format!("{}@{}", reference.tagged_name(), image.digest));
    }

    let Ok(loaded) = timeout(EXPORT_TIMEOUT, load(host, &docker, &original)).await else {
        return Err(DockerError::TimedOut(EXPORT_TIMEOUT).into());
    };
    let image = loaded?;

    let tag = tag_for(reference.as_ref(), &image.id);
    host.engine.images().tag(&image.digest, &tag).await.map_err(NodeError::permanent)?;
    tracing::info!(image = tag, digest = image.digest, "imported image from Docker");
    Ok(format!("{tag}@{}", image.digest))
}

/// Returns `None` for an image ID.
fn parse_reference(text: &str) -> Result<Option<ImageRef>, NodeError> {
    if is_image_id(text.trim_start_matches("sha256:")) {
        return Ok(None);
    }
    ImageRef::parse(text).map(Some).map_err(NodeError::permanent)
}

/// Returns the `name:tag` of an imported image. A reference without a tag must not move `latest`.
fn tag_for(reference: Option<&ImageRef>, image_id: &str) -> String {
    let short_id: String =
        image_id.trim_start_matches("sha256:").chars().take(SHORT_ID_LEN).collect();
    match reference {
        Some(reference) if reference.tag.is_some() => reference.tagged_name(),
        Some(reference) => format!("{}:migrated-{short_id}", reference.familiar_name()),
        None => format!("{UNNAMED_REPOSITORY}:{short_id}"),
    }
}

/// Returns whether the node has the image with the requested digest, after fetching it if necessary.
async fn ensure_pinned(
    host: &Host,
    failed_fetches: &FailedFetches,
    request: &ImportImageRequest,
) -> Result<bool, NodeError> {
    let reference = &request.reference;
    if failed_fetches.contains(reference) {
        return Ok(host.engine.images().get(reference).await.is_ok());
    }

    let is_present = fetch(host, reference).await?;
    if !is_present {
        failed_fetches.insert(reference);
    }
    Ok(is_present)
}

/// Fetches an image from its registry or another node, unless it is present. Returns `false` if
/// neither supplies it.
async fn fetch(host: &Host, reference: &str) -> Result<bool, NodeError> {
    let (progress, mut messages) = watch::channel(());
    let on_progress = |_message| progress.send_replace(());
    let stalled =
        async { while let Ok(Ok(())) = timeout(FETCH_STALL_TIMEOUT, messages.changed()).await {} };

    let result = tokio::select! {
        result = host.fetcher.ensure_for_admin(reference, &on_progress) => result,
        () = stalled => return Ok(false),
    };

    match result {
        Ok(()) => Ok(true),
        Err(error @ FetchError::Store(ImageError::InsufficientSpace(_))) => {
            Err(NodeError::permanent(error))
        }
        Err(error) => {
            tracing::info!(image = reference, %error, "looking for the image in Docker");
            Ok(false)
        }
    }
}

/// The response to `GET /images/NAME/json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DockerImage {
    /// Digest of the config in the classic store, and of the manifest or index in containerd's.
    id: String,
    config: Process,
    #[serde(rename = "RootFS")]
    root_fs: RootFs,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RootFs {
    /// Diff IDs, base layer first.
    layers: Vec<String>,
}

/// The settings of an image that determine what its containers run.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Process {
    user: String,
    env: Vec<String>,
    entrypoint: Vec<String>,
    cmd: Vec<String>,
    working_dir: String,
}

impl DockerImage {
    /// Returns whether `image` is this image. An export omits the platforms that Docker does not
    /// have, so the digest of an index cannot be compared.
    fn matches(&self, image: &Image) -> bool {
        let diff_ids = image.layers.iter().map(|layer| &layer.diff_id);
        let is_same_id = self.id == image.id || self.id == image.digest;
        diff_ids.eq(&self.root_fs.layers) && (is_same_id || self.config.matches(&image.config))
    }
}

impl Process {
    fn matches(&self, config: &ImageConfig) -> bool {
        self.user == config.user
            && self.env == config.env
            && self.entrypoint == config.entrypoint
            && self.cmd == config.cmd
            && self.working_dir == config.working_dir
    }
}

/// Describes the image of the container. Its tag may have moved since the container was created.
async fn inspect(docker: &Docker, request: &ImportImageRequest) -> Result<DockerImage, NodeError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Container {
        image: String,
    }

    let name = if request.container_id.is_empty() {
        request.reference.clone()
    } else {
        let path = api_path(&["containers", &request.container_id, "json"], &[]);
        docker.get::<Container>(path).await?.image
    };

    match docker.get(api_path(&["images", &name, "json"], &[])).await {
        Err(error) if error.is_not_found() => Err(NodeError::Permanent(format!(
            "cannot fetch image {}, and Docker does not have it on this host",
            request.reference
        ))),
        result => Ok(result?),
    }
}

/// Streams an image from Docker into the engine, which checks each layer against the config.
async fn load(host: &Host, docker: &Docker, original: &DockerImage) -> Result<Image, NodeError> {
    let path = api_path(&["images", "get"], &[("names", &original.id)]);
    let request = http::Request::get(path).body(empty_body()).map_err(DockerError::from)?;
    let body = docker.send(request).await?.into_body();

    // The loader reports a broken connection like an invalid archive.
    let is_broken = Arc::new(AtomicBool::new(false));
    let on_error = {
        let is_broken = is_broken.clone();
        move |error| {
            is_broken.store(true, Ordering::Relaxed);
            io::Error::other(error)
        }
    };
    let archive = StreamReader::new(body.into_data_stream().map_err(on_error));

    let images = host.engine.images();
    let options = LoadOptions { ignore_tags: true, ..LoadOptions::default() };
    let loaded = match images.load_stream(archive, options).await {
        Ok(loaded) => loaded,
        Err(_) if is_broken.load(Ordering::Relaxed) => {
            return Err(DockerError::ConnectionLost.into());
        }
        // With containerd's store, an export lacks the layers whose blobs Docker has discarded.
        Err(error @ ImageError::Invalid(_)) => return Err(incomplete_export(original, error)),
        Err(error) => return Err(NodeError::permanent(error)),
    };

    for entry in loaded {
        let image = images.get(&entry.digest).await.map_err(NodeError::permanent)?;
        if original.matches(&image) {
            return Ok(image);
        }
    }
    Err(incomplete_export(original, "it has other layers or settings"))
}

fn incomplete_export(original: &DockerImage, cause: impl std::fmt::Display) -> NodeError {
    NodeError::Permanent(format!(
        "Docker's export of image {} is unusable ({cause}): pull or build the image again in \
         Docker, or push it to a registry",
        original.id
    ))
}

#[cfg(test)]
mod tests {
    use swarm_image::{Layer, Platform};

    use super::*;

    #[test]
    fn tags_with_the_name_of_the_reference() {
        let id = format!("sha256:{}", "ab".repeat(32));
        let tag = |text: &str| tag_for(parse_reference(text).unwrap().as_ref(), &id);

        assert_eq!(tag("shop/web"), "shop/web:latest");
        assert_eq!(tag(&format!("r.example:5000/web:2@{id}")), "r.example:5000/web:2");
        assert_eq!(tag(&format!("web@{id}")), "web:migrated-abababababab");
        assert_eq!(tag(&id), "migrated:abababababab");
    }

    #[test]
    fn accepts_only_the_image_that_docker_runs() {
        let layer =
            Layer { digest: "blob".into(), size: 1, diff_id: "a".into(), chain_id: "a".into() };
        let image = Image {
            digest: "manifest".into(),
            id: "config".into(),
            repo_tags: Vec::new(),
            repo_digests: Vec::new(),
            config: ImageConfig { cmd: vec!["serve".into()], ..ImageConfig::default() },
            platform: Platform::host(),
            size: 1,
            created: None,
            layers: vec![layer],
            history: Vec::new(),
        };
        let matches = |id: &str, layers: &[&str], cmd: &str| {
            let layers = layers.iter().map(|layer| (*layer).to_owned()).collect();
            let config = Process { cmd: vec![cmd.into()], ..Process::default() };
            DockerImage { id: id.into(), config, root_fs: RootFs { layers } }.matches(&image)
        };

        for id in ["config", "manifest", "index"] {
            assert!(matches(id, &["a"], "serve"), "{id}");
            assert!(!matches(id, &["a", "b"], "serve"), "{id}");
        }
        assert!(!matches("index", &["a"], "other"));
    }
}
