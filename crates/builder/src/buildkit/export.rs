//! Exports a build result to the image store, a registry or the client.

use std::collections::HashMap;
use std::sync::Arc;

use swarm_image::{PushProgress, PushStep};
use swarm_reference::ImageRef;

use crate::{BuildResult, Credentials};
use tokio::sync::mpsc;

use crate::buildkit::error::{BuildkitError, Result};
use crate::buildkit::filesync::send::{send_archive, send_files, send_images};
use crate::buildkit::job::Job;
use crate::buildkit::proto::control::Exporter;
use crate::buildkit::service::Service;
use crate::buildkit::session::Session;

/// Image exporter options that are accepted. Most have no effect, because images are always stored and insecure
/// registries are configured per node.
const ACCEPTED_OPTIONS: [&str; 8] = [
    "name",
    "push",
    "registry.insecure",
    "unpack",
    "store",
    "buildinfo-attrs",
    "prefer-image-digest",
    "tar",
];
/// Capacity of the push progress queue. Updates are dropped if it is full.
const PROGRESS_QUEUE_SIZE: usize = 64;

/// Exporter type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExporterKind {
    Image,
    /// An OCI or Docker image archive.
    ImageArchive,
    LocalDir,
    FilesystemArchive,
}

/// Fails if any exporter or option is unsupported.
pub fn check(exporters: &[Exporter]) -> Result<()> {
    exporters.iter().try_for_each(|exporter| exporter_kind(exporter).map(drop))
}

fn exporter_kind(exporter: &Exporter) -> Result<ExporterKind> {
    let kind = match exporter.r#type.as_str() {
        "moby" | "image" => ExporterKind::Image,
        "oci" | "docker" => ExporterKind::ImageArchive,
        "local" => return Ok(ExporterKind::LocalDir),
        "tar" => return Ok(ExporterKind::FilesystemArchive),
        other => return Err(BuildkitError::Unsupported(format!("output type {other}"))),
    };
    let mut options = exporter.attrs.iter().filter(|(_, value)| !value.is_empty());
    match options.find(|(name, _)| !ACCEPTED_OPTIONS.contains(&name.as_str())) {
        Some((name, _)) => Err(BuildkitError::Unsupported(format!("image exporter option {name}"))),
        None if kind == ExporterKind::ImageArchive && !bool_option(exporter, "tar", true) => {
            let feature = format!("{} output to a directory", exporter.r#type);
            Err(BuildkitError::Unsupported(feature))
        }
        None => Ok(kind),
    }
}

/// Returns the value of a boolean exporter option.
fn bool_option(exporter: &Exporter, name: &str, default: bool) -> bool {
    match exporter.attrs.get(name).map(String::as_str) {
        None | Some("") => default,
        Some(value) => ["1", "t", "T", "true", "TRUE", "True"].contains(&value),
    }
}

/// Returns the image names requested by an exporter.
pub fn image_names(exporter: &Exporter) -> Vec<String> {
    let names = exporter.attrs.get("name").map(String::as_str).unwrap_or_default();
    names.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Runs all exporters on the per-platform results and returns the exporter response.
pub async fn export(
    service: &Service,
    job: &Job,
    results: &[BuildResult],
    exporters: &[Exporter],
) -> Result<HashMap<String, String>> {
    let mut response = HashMap::new();
    for (index, exporter) in exporters.iter().enumerate() {
        let kind = exporter_kind(exporter)?;
        if kind == ExporterKind::Image {
            response.extend(export_image(service, job, results, exporter).await?);
            continue;
        }
        let session = find_session(service, job).await?;
        let task = job.progress.start_vertex("exporting to client").await;
        let result = match kind {
            ExporterKind::FilesystemArchive => send_archive(&session, results, index).await,
            ExporterKind::ImageArchive => {
                match send_images(&session, results, &image_names(exporter), index).await {
                    Ok(digest) => {
                        response.insert(DIGEST_KEY.to_owned(), digest);
                        Ok(())
                    }
                    Err(error) => Err(error),
                }
            }
            ExporterKind::LocalDir | ExporterKind::Image => {
                send_files(&session, results, index).await
            }
        };
        task.finish(result).await?;
    }
    Ok(response)
}

/// Keys of the exporter response.
const DIGEST_KEY: &str = "containerimage.digest";
const CONFIG_DIGEST_KEY: &str = "containerimage.config.digest";
const NAME_KEY: &str = "image.name";

async fn find_session(service: &Service, job: &Job) -> Result<Arc<Session>> {
    let session = service.sessions.find(&job.session_id).await;
    session.ok_or_else(|| BuildkitError::NotFound("client session".into()))
}

/// Stores the result as an image, and pushes it if requested.
async fn export_image(
    service: &Service,
    job: &Job,
    results: &[BuildResult],
    exporter: &Exporter,
) -> Result<HashMap<String, String>> {
    let task = job.progress.start_vertex("exporting to image").await;
    let store = async {
        let built = BuildResult::store_all(results, &image_names(exporter)).await?;
        task.report_status(format!("writing image {}", built.id), 0).await;
        for name in &built.names {
            task.report_status(format!("naming to {name}"), 0).await;
        }
        Ok::<_, BuildkitError>(built)
    };
    let built = store.await;
    let built = task.finish(built).await?;
    let names: Vec<ImageRef> =
        built.names.iter().filter_map(|name| ImageRef::parse(name).ok()).collect();
    for name in &names {
        (service.on_tag)(&built.id, &name.familiar_name());
    }
    let mut response = HashMap::from([(DIGEST_KEY.to_owned(), built.id.clone())]);
    if results.len() == 1 {
        response.insert(CONFIG_DIGEST_KEY.to_owned(), built.id);
    }
    if bool_option(exporter, "push", false) {
        for name in &names {
            response.insert(DIGEST_KEY.to_owned(), push(service, job, name).await?);
        }
    }
    if !names.is_empty() {
        let names: Vec<String> = names.into_iter().map(qualified_name).collect();
        response.insert(NAME_KEY.to_owned(), names.join(","));
    }
    Ok(response)
}

/// Pushes an image with the client's credentials and returns its digest in the registry.
async fn push(service: &Service, job: &Job, name: &ImageRef) -> Result<String> {
    let session = find_session(service, job).await?;
    let auth = session.registry_auth(&name.registry).await;
    let name = name.tagged_name();
    let task = job.progress.start_vertex(&format!("pushing {name}")).await;
    let (sender, mut steps) = mpsc::channel(PROGRESS_QUEUE_SIZE);
    let on_progress = move |step: PushProgress| {
        if step.step != PushStep::Sending {
            // Progress updates are best effort.
            let _ = sender.try_send(step);
        }
    };
    let pushing = service.builder.images().push(&name, auth, on_progress);
    tokio::pin!(pushing);
    let result = loop {
        tokio::select! {
            result = &mut pushing => break result,
            Some(step) = steps.recv() => {
                task.report_status(format!("pushing layer {}", step.digest), step.total).await;
            }
        }
    };
    Ok(task.finish(result).await?.digest)
}

/// Returns the fully qualified name, including the registry.
fn qualified_name(name: ImageRef) -> String {
    let tag = name.tag.unwrap_or_default();
    format!("{}/{}:{tag}", name.registry, name.repository)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_unsupported_outputs() {
        let exporter = |kind: &str, option: &str, value: &str| Exporter {
            r#type: kind.to_owned(),
            attrs: HashMap::from([(option.to_owned(), value.to_owned())]),
        };
        for (kind, option, value, expected) in [
            ("snapshot", "name", "x", "type snapshot"),
            ("moby", "compression", "zstd", "option compression"),
            ("oci", "tar", "false", "oci output to a directory"),
        ] {
            let error = check(&[exporter(kind, option, value)]).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let image = exporter("moby", "push", "true");
        assert!(bool_option(&image, "push", false) && !bool_option(&image, "tar", false));
        check(&[image, exporter("local", "dest", "x"), exporter("oci", "tar", "true")]).unwrap();
    }
}
