//! Builds that a client starts with `POST /build?version=2` instead of gRPC calls.

use std::collections::HashMap;
use std::sync::Arc;

use prost::Message;
use tokio::sync::mpsc;

use crate::buildkit::error::{BuildkitError, Result};
use crate::buildkit::export::{self, CONFIG_DIGEST_KEY};
use crate::buildkit::job::Job;
use crate::buildkit::options::{Options, RemoteContext};
use crate::buildkit::proto::control::Exporter;
use crate::buildkit::service::Service;
use crate::buildkit::solve::Solve;
use crate::{Context, Request, StaticCredentials};

/// Output type that stores the image on the node.
const DEFAULT_OUTPUT: &str = "moby";
/// Output type that only fills the build cache.
const CACHE_ONLY_OUTPUT: &str = "cacheonly";

/// A build described by a single HTTP request.
pub struct HttpBuild {
    /// ID with which the client uploads the context or cancels the build. May be empty.
    pub id: String,
    /// ID of the client's session. May be empty.
    pub session_id: String,
    pub request: Request,
    pub credentials: StaticCredentials,
    pub context: HttpContext,
    pub dockerfile_path: String,
    pub tags: Vec<String>,
    /// Type and options of the output. By default, the image is stored on the node.
    pub output: Option<(String, HashMap<String, String>)>,
    /// Merges the new layers into one.
    pub squash: bool,
}

/// Source of the context of an [`HttpBuild`].
pub enum HttpContext {
    /// The request body.
    Body(Context),
    /// The body of a second request with the same build ID.
    SeparateUpload,
    /// The directories that the client's session exposes.
    Session,
    Url(String),
}

/// Runs a build and sends its progress to `trace`. Returns the image ID if the output is an image.
pub async fn run(
    service: &Service,
    mut build: HttpBuild,
    trace: mpsc::Sender<Vec<u8>>,
) -> Result<Option<String>> {
    if build.id.is_empty() {
        build.id = hex::encode(rand::random::<[u8; 16]>());
    }

    let mut job = Job::new(&build.id, &build.session_id, build.request.entitlements.clone());
    job.credentials = Arc::new(std::mem::take(&mut build.credentials));
    let job = Arc::new(job);
    let guard = service.start_job(&job)?;

    let updates = job.progress.subscribe();
    let forward = async move {
        let Some(mut updates) = updates else { return };
        while let Some(update) = updates.recv().await {
            // Fails only if the client has disconnected, which cancels the build.
            let _ = trace.send(update.encode_to_vec()).await;
        }
    };

    let run = async {
        // Boxed for the same reason as in `Solve::run`.
        let build = Box::pin(build_and_export(service, &job, build));
        let result = job.cancel.run_until_cancelled(build).await;
        // This closes the progress stream.
        drop(guard);
        result.unwrap_or(Err(BuildkitError::Interrupted))
    };
    tokio::join!(run, forward).0
}

async fn build_and_export(
    service: &Service,
    job: &Job,
    build: HttpBuild,
) -> Result<Option<String>> {
    let exporters = Vec::from_iter(exporter(build.output, &build.tags));
    export::check(&exporters)?;

    let mut options = Options::new(build.request);
    options.dockerfile_path = build.dockerfile_path;
    options.remote_context = match build.context {
        HttpContext::Body(context) => Some(RemoteContext::Uploaded(context)),
        HttpContext::SeparateUpload => Some(RemoteContext::Uploaded(upload(service, job).await?)),
        HttpContext::Session => None,
        HttpContext::Url(url) => Some(RemoteContext::Url(url)),
    };

    let mut results = Solve::new(service, job, options, HashMap::new()).run().await?;
    if build.squash {
        for result in &mut results {
            *result = result.squash().await?;
        }
    }
    Ok(export::export(service, job, &results, &exporters).await?.remove(CONFIG_DIGEST_KEY))
}

/// Waits for the context that the client sends in a separate request.
async fn upload(service: &Service, job: &Job) -> Result<Context> {
    let (sender, mut receiver) = mpsc::channel(1);
    let _entry = service.uploads.register(&job.id, sender);
    receiver.recv().await.ok_or(BuildkitError::Interrupted)
}

fn exporter(
    output: Option<(String, HashMap<String, String>)>,
    tags: &[String],
) -> Option<Exporter> {
    let (kind, mut attrs) = output.unwrap_or_else(|| (DEFAULT_OUTPUT.to_owned(), HashMap::new()));
    if !tags.is_empty() {
        attrs.insert("name".to_owned(), tags.join(","));
    }
    (kind != CACHE_ONLY_OUTPUT).then_some(Exporter { r#type: kind, attrs })
}
