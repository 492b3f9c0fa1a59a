//! Exports a build result to the image store, a registry or the client.

use std::collections::HashMap;

use futures::future::BoxFuture;
use swarm_image::{PushProgress, PushStep};
use swarm_reference::ImageRef;

use crate::{BuildResult, Credentials};
use tokio::sync::mpsc;

use crate::buildkit::error::{BuildkitError, Result};
use crate::buildkit::filesync::send::{send_archive, send_files, send_images};
use crate::buildkit::job::Job;
use crate::buildkit::proto::control::Exporter;
use crate::buildkit::service::Service;

/// Prefixes of the image exporter options that select an encoding or add metadata. They have no
/// effect and cause a warning. Docker ignores them in its default image store, as it does all
/// unknown options.
const IGNORED_OPTIONS: [&str; 4] =
    ["annotation", "compression", "force-compression", "rewrite-timestamp"];
/// Option that pushes an image without a tag. Ignoring it would overwrite the `latest` tag.
const PUSH_BY_DIGEST: &str = "push-by-digest";
/// Display names of the export steps.
const IMAGE_VERTEX: &str = "exporting to image";
const CLIENT_VERTEX: &str = "exporting to client";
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

    if bool_option(exporter, PUSH_BY_DIGEST, false) {
        return Err(BuildkitError::Unsupported(format!("image exporter option {PUSH_BY_DIGEST}")));
    }
    if kind == ExporterKind::ImageArchive && !bool_option(exporter, "tar", true) {
        return Err(BuildkitError::Unsupported(format!(
            "{} output to a directory",
            exporter.r#type
        )));
    }
    Ok(kind)
}

async fn warn_about_ignored_options(job: &Job, exporter: &Exporter, vertex: &str) {
    for name in exporter.attrs.keys() {
        if IGNORED_OPTIONS.iter().any(|prefix| name.starts_with(prefix)) {
            job.progress.warn(vertex, format!("image exporter option {name} is ignored")).await;
        }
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
pub fn export<'a>(
    service: &'a Service,
    job: &'a Job,
    results: &'a [BuildResult],
    exporters: &'a [Exporter],
) -> BoxFuture<'a, Result<HashMap<String, String>>> {
    // Boxed, because the caller uses `#[async_trait]` (ADR 104).
    Box::pin(async move {
        let mut response = HashMap::new();
        for (index, exporter) in exporters.iter().enumerate() {
            let kind = exporter_kind(exporter)?;
            if kind == ExporterKind::Image {
                response.extend(export_image(service, job, results, exporter).await?);
                continue;
            }

            let session = service.find_session(&job.session_id).await?;
            let task = job.progress.start_vertex(CLIENT_VERTEX).await;
            warn_about_ignored_options(job, exporter, CLIENT_VERTEX).await;
            match kind {
                ExporterKind::FilesystemArchive => {
                    let result = send_archive(&session, results, index).await;
                    task.finish(result).await?;
                }
                ExporterKind::ImageArchive => {
                    let result =
                        send_images(&session, results, &image_names(exporter), index).await;
                    response.insert(DIGEST_KEY.to_owned(), task.finish(result).await?);
                }
                ExporterKind::LocalDir | ExporterKind::Image => {
                    let result = send_files(&session, results, index).await;
                    task.finish(result).await?;
                }
            }
        }
        Ok(response)
    })
}

/// Keys of the exporter response.
const DIGEST_KEY: &str = "containerimage.digest";
pub const CONFIG_DIGEST_KEY: &str = "containerimage.config.digest";
const NAME_KEY: &str = "image.name";

/// Stores the result as an image, and pushes it if requested.
async fn export_image(
    service: &Service,
    job: &Job,
    results: &[BuildResult],
    exporter: &Exporter,
) -> Result<HashMap<String, String>> {
    let task = job.progress.start_vertex(IMAGE_VERTEX).await;
    warn_about_ignored_options(job, exporter, IMAGE_VERTEX).await;
    let result = BuildResult::store_all(results, &image_names(exporter)).await;
    if let Ok(built) = &result {
        task.report_status(format!("writing image {}", built.id), 0).await;
        for name in &built.names {
            task.report_status(format!("naming to {name}"), 0).await;
        }
    }
    let built = task.finish(result.map_err(BuildkitError::from)).await?;

    let names: Vec<ImageRef> =
        built.names.iter().filter_map(|name| ImageRef::parse(name).ok()).collect();
    (service.on_image)(&built);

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
    let auth = service.credentials(job).await?.registry_auth(&name.registry).await;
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
            ("moby", "push-by-digest", "true", "option push-by-digest"),
            ("oci", "tar", "false", "oci output to a directory"),
        ] {
            let error = check(&[exporter(kind, option, value)]).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        check(&[exporter("moby", "load", "true"), exporter("moby", "compression", "zstd")])
            .unwrap();
        let image = exporter("moby", "push", "true");
        assert!(bool_option(&image, "push", false) && !bool_option(&image, "tar", false));
        check(&[image, exporter("local", "dest", "x"), exporter("oci", "tar", "true")]).unwrap();
    }
}
