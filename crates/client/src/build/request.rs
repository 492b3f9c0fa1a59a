//! The requests `POST /build/sync` and, for a remote context, `POST /build`.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use futures::{StreamExt, TryStreamExt, stream};
use hyper::Request;
use hyper::http::request::Builder;
use serde::Deserialize;
use swarm_build_context::wire::FileSet;
use swarm_docker_types::auth::AuthConfig;
use swarm_docker_types::container::Ulimit;
use swarm_docker_types::progress::{Aux, ProgressMessage};
use swarm_dockerfile::Dockerfile;
use swarm_reference::ImageRef;
use tokio::sync::oneshot;

use super::options::{BuildOptions, DOCKERFILE};
use super::restriction::{BuildRestriction, RESTRICTION_HEADER};
use super::source::{ContextSource, ContextUpload, FileRequest};
use crate::Client;
use crate::engine::{
    Body, Engine, EngineError, api_path, empty_body, read_json_lines, stream_body,
};
use crate::frontend::Frontend;
use crate::image::ImageError;
use crate::image::transfer::{follow_messages, follow_progress, with_json_header};

/// Maximum total size of secrets in bytes, limited because they are sent in a request header.
const MAX_SECRET_BYTES: usize = 32 << 10;

/// A build and its environment.
pub struct ImageBuild<'a> {
    pub client: &'a Client,
    pub frontend: &'a dyn Frontend,
    pub contexts: &'a dyn ContextSource,
    pub options: &'a BuildOptions,
    /// Secrets for `RUN --mount=type=secret`, by ID.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// Limits that an admin's client requests. The node adds those of an operator itself.
    pub restriction: Option<&'a BuildRestriction>,
}

impl ImageBuild<'_> {
    /// Builds the image on one node, uploading the changes to the context unless it is remote.
    /// Returns the image ID.
    pub(super) async fn run_on(
        &self,
        engine: &Engine,
        platform: &str,
        tags: &[String],
    ) -> Result<String, ImageError> {
        for tag in tags {
            ImageRef::parse(tag)?;
        }

        if let Some(url) = self.options.remote_url() {
            if self.options.dockerfile_inline.is_some() {
                let message =
                    format!("cannot read a Dockerfile from stdin with the remote context {url}");
                return Err(ImageError::Failed(message));
            }

            let file = self.options.dockerfile.as_ref().map(|path| path.display().to_string());
            let request = self.request(file.as_deref().unwrap_or(DOCKERFILE), platform, tags)?;
            let request = request.body(empty_body()).map_err(EngineError::from)?;
            let response = engine.send(request).await?;
            return Ok(image_id(follow_progress(response, self.frontend).await?));
        }

        let ContextUpload { dockerfile, dockerfile_name, listing, read_files } =
            self.contexts.open(self.options).await?;
        let auths = self.base_image_credentials(&dockerfile).await;
        let request = self.request(&dockerfile_name, platform, tags)?;
        let request = with_json_header(request, "X-Registry-Config", &auths)?;

        // The body pauses after the listing, until the node has requested the files that it lacks.
        // If it rejects the build instead, the sender is dropped and the body ends.
        let (requested_sender, requested) = oneshot::channel::<FileSet>();
        let files = stream::once(async move {
            match requested.await {
                Ok(requested) => read_files(requested),
                Err(_) => stream::empty().boxed(),
            }
        });

        // If a file of the context cannot be read, the request fails with a transport error that
        // hides the cause. Record the read error, so that it can be reported instead.
        let read_error = Arc::new(OnceLock::new());
        let recorded = read_error.clone();
        let files = files.flatten().inspect_err(move |error| {
            recorded.get_or_init(|| error.to_string());
        });

        let body = stream_body(stream::iter([Ok(listing)]).chain(files));
        let result = self.sync_and_build(engine, request, body, requested_sender).await;
        match read_error.get() {
            Some(error) => Err(ImageError::Failed(format!("build context: {error}"))),
            None => result,
        }
    }

    /// Sends the request, passes the node's [`FileRequest`] to `requested`, and reports the
    /// progress of the build. Returns the ID of the image.
    async fn sync_and_build(
        &self,
        engine: &Engine,
        request: Builder,
        body: Body,
        requested: oneshot::Sender<FileSet>,
    ) -> Result<String, ImageError> {
        let response = engine.send(request.body(body).map_err(EngineError::from)?).await?;
        let mut lines = read_json_lines::<SyncLine>(response);

        let first = lines.try_next().await?;
        let Some(files) = first.and_then(|line| line.request?.files()) else {
            let message = "the node did not request the files of the build context".to_owned();
            return Err(ImageError::Interrupted(message));
        };
        // Fails if the connection is lost, which the response then reports.
        let _ = requested.send(files);

        let messages = lines.map_ok(SyncLine::into_progress);
        Ok(image_id(follow_messages(messages, self.frontend).await?))
    }

    fn request(
        &self,
        dockerfile: &str,
        platform: &str,
        tags: &[String],
    ) -> Result<Builder, ImageError> {
        let path =
            request_path(self.options, dockerfile, platform, tags).map_err(EngineError::from)?;
        let mut request = Request::post(path);

        if !self.secrets.is_empty() {
            if self.secrets.values().map(Vec::len).sum::<usize>() > MAX_SECRET_BYTES {
                let message = format!("total size of secrets exceeds {MAX_SECRET_BYTES} bytes");
                return Err(ImageError::Failed(message));
            }

            let encoded: BTreeMap<_, _> =
                self.secrets.iter().map(|(id, value)| (id, URL_SAFE.encode(value))).collect();
            request = with_json_header(request, "X-Build-Secrets", &encoded)?;
        }

        if let Some(restriction) = self.restriction {
            request = with_json_header(request, RESTRICTION_HEADER, restriction)?;
        }
        Ok(request)
    }

    /// Returns the user's credentials for the registries of the base images and cache sources.
    async fn base_image_credentials(&self, dockerfile: &str) -> BTreeMap<String, AuthConfig> {
        let mut auths = BTreeMap::new();
        for auth in self.frontend.build_auths() {
            auths.entry(auth.registry.clone()).or_insert(AuthConfig::from(auth));
        }

        // The author of a restricted Dockerfile must not select among the user's credentials.
        if self.restriction.is_some() {
            return auths;
        }

        // Ignore parse errors; the node reports them.
        let stages = Dockerfile::parse(dockerfile).map(|file| file.stages).unwrap_or_default();
        let bases = stages.iter().map(|stage| stage.base.as_str());
        let names: Vec<&str> = bases.chain(self.options.cache_images()).collect();
        for name in names {
            if name.contains('$') || name == "scratch" {
                continue;
            }
            let Ok(image) = ImageRef::parse(name) else { continue };
            if auths.contains_key(&image.registry) {
                continue;
            }

            if let Some(auth) = self.frontend.registry_auth(name).await {
                auths.insert(image.registry, AuthConfig::from(auth));
            }
        }
        auths
    }
}

/// A line of the response to `POST /build/sync`. The first has the request, and the others
/// progress.
#[derive(Deserialize)]
struct SyncLine {
    #[serde(flatten)]
    request: Option<FileRequest>,
    #[serde(flatten)]
    progress: ProgressMessage,
}

impl SyncLine {
    fn into_progress(self) -> ProgressMessage {
        self.progress
    }
}

fn image_id(mut results: Vec<Aux>) -> String {
    results.pop().map(|result| result.id).unwrap_or_default()
}

/// Returns the path and query of a build request.
fn request_path(
    options: &BuildOptions,
    dockerfile: &str,
    platform: &str,
    tags: &[String],
) -> Result<String, serde_json::Error> {
    let build_args = serde_json::to_string(&options.args)?;
    let labels = serde_json::to_string(&options.labels)?;
    let cache_from = serde_json::to_string(&options.cache_images())?;
    let contexts = serde_json::to_string(&options.additional_contexts)?;
    let shm_size = options.shm_size.to_string();

    let ulimits: Vec<Ulimit> = options
        .ulimits
        .iter()
        .map(|(name, &(soft, hard))| Ulimit { name: name.clone(), soft, hard })
        .collect();
    let ulimits = serde_json::to_string(&ulimits)?;

    let mut query = vec![
        ("dockerfile", dockerfile),
        ("dialect", "buildkit"),
        ("remote", options.remote_url().unwrap_or_default()),
        ("target", &options.target),
        ("buildargs", &build_args),
        ("labels", &labels),
        ("nocache", if options.no_cache { "1" } else { "" }),
        ("pull", if options.pull { "1" } else { "" }),
        ("platform", platform),
        ("networkmode", &options.network),
        ("shmsize", &shm_size),
        ("ulimits", &ulimits),
        ("contexts", &contexts),
    ];
    if !options.cache_from.is_empty() {
        query.push(("cachefrom", &cache_from));
    }
    query.extend(tags.iter().map(|tag| ("t", tag.as_str())));
    query.extend(options.no_cache_filter.iter().map(|name| ("nocachefilter", name.as_str())));
    query.extend(options.entitlements.iter().map(|name| ("allow", name.as_str())));
    query.extend(options.extra_hosts.iter().map(|line| ("extrahosts", line.as_str())));

    let path: &[&str] =
        if options.remote_url().is_some() { &["build"] } else { &["build", "sync"] };
    Ok(api_path(path, &query))
}
