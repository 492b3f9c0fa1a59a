//! `POST /images/create` with `fromImage`: pulls an image from its registry.

use std::collections::BTreeSet;

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use parking_lot::Mutex;
use swarm_docker_types::progress::ProgressMessage;
use swarm_image::{AdmissionOptions, Image, ImageError, PullOptions, PullProgress, PullStep};
use swarm_reference::{ImageRef, strip_tag};

use super::json_progress::{self, ProgressWriter};
use super::{credentials, emit_event, join_reference, platform_param};
use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;

/// Length of a truncated digest.
const SHORT_DIGEST_LEN: usize = 12;

/// Pulls an image and streams the progress. A name without a tag or digest selects all tags of the
/// repository.
pub async fn pull(api: &Api, query: &Query, headers: &HeaderMap) -> Result<Response> {
    let name = join_reference(query.get("fromImage").trim_end_matches(':'), query.get("tag"));
    let platform = platform_param(query)?;
    let reference = ImageRef::parse(&name)?;
    if reference.familiar_name() == "scratch" {
        return Err(Error::new(StatusCode::FORBIDDEN, "'scratch' is a reserved name"));
    }
    let auth = credentials(headers, &name)?;

    let owned_api = api.clone();
    json_progress::respond(api, |progress| async move {
        let (names, subject) = if strip_tag(&name) == name {
            let tags =
                owned_api.engine().images().list_remote_tags(&reference, auth.clone(), None).await;
            let tags = tags.map_err(pull_error)?;
            (tags.iter().map(|tag| format!("{name}:{tag}")).collect(), reference.familiar_name())
        } else {
            (vec![name], reference.familiar())
        };

        let mut is_new = false;
        for name in names {
            let options = PullOptions {
                platform: platform.clone(),
                auth: auth.clone(),
                ..PullOptions::default()
            };
            is_new |= pull_one(&owned_api, &name, options, &progress).await?;
        }

        let outcome = if is_new { "Downloaded newer image" } else { "Image is up to date" };
        progress.send(ProgressMessage::status(format!("Status: {outcome} for {subject}"))).await;
        Ok(())
    })
    .await
}

/// Pulls one tag or digest. Returns whether the name now refers to a different image.
async fn pull_one(
    api: &Api,
    name: &str,
    options: PullOptions,
    progress: &ProgressWriter,
) -> Result<bool> {
    let images = api.engine().images();
    let previous = images.get(name).await.ok();
    let reporter = PullReporter::new(progress.clone(), ImageRef::parse(name)?);
    let auth = options.auth.clone();

    let image =
        images.pull(name, options, |step| reporter.report(&step)).await.map_err(pull_error)?;
    reporter.finish();

    let reference = &reporter.reference;
    emit_event(
        api,
        "pull",
        &reference.familiar(),
        &reference.familiar_name(),
        &image.config.labels,
    );
    if let Some(digest) = pulled_digest(&image, previous.as_ref(), reference) {
        progress.send(ProgressMessage::status(format!("Digest: {digest}"))).await;
    }

    // Only the pull has the credentials to read the signatures. The result is kept for the
    // containers of the image.
    let options = AdmissionOptions { auth, refresh: true, ..AdmissionOptions::default() };
    let violation = images.find_violation(name, &image.id, Some(image.digest.clone()), &options);
    if let Some(violation) = violation.await? {
        progress.send(ProgressMessage::status(format!("Warning: {}", violation.message))).await;
    }

    Ok(previous.is_none_or(|previous| previous.id != image.id))
}

/// Adds the phrases by which Docker's clients classify a failed pull.
fn pull_error(error: ImageError) -> Error {
    let phrase = match &error {
        ImageError::NotInRegistry { .. } => "manifest unknown",
        ImageError::Unauthorized { .. } => "pull access denied",
        ImageError::NoMatchingPlatform { .. } => "no matching manifest",
        _ => return error.into(),
    };
    let error = Error::from(error);
    Error::new(error.status, format!("{phrase}: {error}"))
}

/// Returns the digest that `reference` resolved to. An image that was pulled before can have
/// several digests, so one that `previous` lacks is preferred.
fn pulled_digest<'i>(
    image: &'i Image,
    previous: Option<&Image>,
    reference: &ImageRef,
) -> Option<&'i str> {
    let existing = previous.map_or(&[][..], |previous| &previous.repo_digests);
    let mut digests: Vec<&String> = image.repo_digests.iter().collect();
    digests.sort_by_key(|name| existing.contains(name));

    let repository = reference.familiar_name();
    let mut pairs = digests.into_iter().filter_map(|name| name.split_once('@'));
    pairs.find(|(name, _)| *name == repository).map(|(_, digest)| digest)
}

/// Reports pull progress in Docker's format.
pub struct PullReporter {
    progress: ProgressWriter,
    reference: ImageRef,
    /// Layers that have been reported to the client. `None` before the first event.
    reported_layers: Mutex<Option<BTreeSet<String>>>,
}

impl PullReporter {
    /// Creates a reporter for the pull of `reference`.
    pub fn new(progress: ProgressWriter, reference: ImageRef) -> Self {
        Self { progress, reference, reported_layers: Mutex::default() }
    }

    /// Reports the progress of a layer.
    pub fn report(&self, event: &PullProgress) {
        let id = short_digest(&event.digest);
        let mut reported_layers = self.reported_layers.lock();
        // The first event confirms that the registry has the image.
        let layers = reported_layers.get_or_insert_with(|| {
            let ImageRef { repository, tag, digest, .. } = &self.reference;
            let version = tag.as_ref().or(digest.as_ref()).map_or("", String::as_str);
            self.progress.report_status(version, &format!("Pulling from {repository}"));
            BTreeSet::new()
        });

        match event.step {
            PullStep::Exists => self.progress.report_status(id, "Already exists"),
            PullStep::Downloading => {
                self.announce_layer(layers, id);
                self.progress.report_progress(id, "Downloading", event.current, event.total);
            }
            PullStep::Complete => {
                self.announce_layer(layers, id);
                self.progress.report_status(id, "Download complete");
            }
            PullStep::Unpacking if layers.contains(id) => {
                self.progress.report_status(id, "Extracting")
            }
            // The layer was already reported as existing.
            PullStep::Unpacking => {}
        }
    }

    /// Reports the start of a download, unless the layer is already in `layers`.
    fn announce_layer(&self, layers: &mut BTreeSet<String>, id: &str) {
        if layers.insert(id.to_owned()) {
            self.progress.report_status(id, "Pulling fs layer");
        }
    }

    /// Reports all downloaded layers as complete.
    pub fn finish(&self) {
        for id in self.reported_layers.lock().iter().flatten() {
            self.progress.report_status(id, "Pull complete");
        }
    }
}

/// Truncates a layer digest for display.
pub fn short_digest(digest: &str) -> &str {
    let hex = digest.split_once(':').map_or(digest, |(_, hex)| hex);
    hex.get(..SHORT_DIGEST_LEN).unwrap_or(hex)
}
