//! What becomes of a result: an image of the node and of its registry, or files for the client.

use std::collections::HashMap;
use std::sync::Arc;

use swarm_build::{Credentials, Made};
use swarm_engine::image::{PushProgress, PushStep, Reference};
use tokio::sync::mpsc;

use crate::error::{BuildkitError, Result};
use crate::folder::send::{send_archive, send_files, send_images};
use crate::job::Job;
use crate::proto::control::Exporter;
use crate::service::Service;
use crate::session::Session;

/// Options of an image that change nothing here: it is always in the list, and each node knows which registries are insecure.
const SILENT: [&str; 8] = [
    "name",
    "push",
    "registry.insecure",
    "unpack",
    "store",
    "buildinfo-attrs",
    "prefer-image-digest",
    "tar",
];
/// Steps of a push that wait to be told. Others are left out.
const QUEUE: usize = 64;

/// An output that a client may ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Image,
    /// An image in an archive of its own.
    Images,
    Folder,
    Archive,
}

/// Fails if one of these outputs is not built.
pub fn check(exporters: &[Exporter]) -> Result<()> {
    exporters.iter().try_for_each(|exporter| kind(exporter).map(drop))
}

fn kind(exporter: &Exporter) -> Result<Kind> {
    let kind = match exporter.r#type.as_str() {
        "moby" | "image" => Kind::Image,
        "oci" | "docker" => Kind::Images,
        "local" => return Ok(Kind::Folder),
        "tar" => return Ok(Kind::Archive),
        other => return Err(BuildkitError::NotBuilt(format!("output of type {other}"))),
    };
    let mut set = exporter.attrs.iter().filter(|(_, value)| !value.is_empty());
    match set.find(|(name, _)| !SILENT.contains(&name.as_str())) {
        Some((name, _)) => Err(BuildkitError::NotBuilt(format!("{name} of an image"))),
        None if kind == Kind::Images && !is_set(exporter, "tar", true) => {
            let text = format!("{} output into a folder", exporter.r#type);
            Err(BuildkitError::NotBuilt(text))
        }
        None => Ok(kind),
    }
}

/// Whether an option is on.
fn is_set(exporter: &Exporter, name: &str, default: bool) -> bool {
    match exporter.attrs.get(name).map(String::as_str) {
        None | Some("") => default,
        Some(value) => ["1", "t", "T", "true", "TRUE", "True"].contains(&value),
    }
}

/// Returns the image names that an output asks for.
pub fn names(exporter: &Exporter) -> Vec<String> {
    let names = exporter.attrs.get("name").map(String::as_str).unwrap_or_default();
    names.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Makes all outputs of images, one for each platform, and gives what the client is told of them.
pub async fn export(
    service: &Service,
    job: &Job,
    made: &[Made],
    exporters: &[Exporter],
) -> Result<HashMap<String, String>> {
    let mut told = HashMap::new();
    for (number, exporter) in exporters.iter().enumerate() {
        let kind = kind(exporter)?;
        if kind == Kind::Image {
            told.extend(name(service, job, made, exporter).await?);
            continue;
        }
        let session = session(service, job).await?;
        let task = job.progress.begin("exporting to client").await;
        let sent = match kind {
            Kind::Archive => send_archive(&session, made, number).await,
            Kind::Images => match send_images(&session, made, &names(exporter), number).await {
                Ok(digest) => {
                    told.insert(DIGEST.to_owned(), digest);
                    Ok(())
                }
                Err(error) => Err(error),
            },
            Kind::Folder | Kind::Image => send_files(&session, made, number).await,
        };
        task.end(sent).await?;
    }
    Ok(told)
}

/// What clients are told of an image.
const DIGEST: &str = "containerimage.digest";
const ID: &str = "containerimage.config.digest";
const NAME: &str = "image.name";

async fn session(service: &Service, job: &Job) -> Result<Arc<Session>> {
    let session = service.sessions.find(&job.session).await;
    session.ok_or_else(|| BuildkitError::Missing("session of the client".into()))
}

/// Adds the result to the images of the node, and brings it to its registry if that is wanted.
async fn name(
    service: &Service,
    job: &Job,
    made: &[Made],
    exporter: &Exporter,
) -> Result<HashMap<String, String>> {
    let task = job.progress.begin("exporting to image").await;
    let naming = async {
        let built = Made::name_all(made, &names(exporter)).await?;
        task.part(format!("writing image {}", built.id), 0).await;
        for name in &built.names {
            task.part(format!("naming to {name}"), 0).await;
        }
        Ok::<_, BuildkitError>(built)
    };
    let built = naming.await;
    let built = task.end(built).await?;
    let names: Vec<Reference> =
        built.names.iter().filter_map(|name| Reference::parse(name).ok()).collect();
    for name in &names {
        (service.named)(&built.id, &name.familiar_name());
    }
    let mut told = HashMap::from([(DIGEST.to_owned(), built.id.clone())]);
    if made.len() == 1 {
        told.insert(ID.to_owned(), built.id);
    }
    if is_set(exporter, "push", false) {
        for name in &names {
            told.insert(DIGEST.to_owned(), push(service, job, name).await?);
        }
    }
    if !names.is_empty() {
        let names: Vec<String> = names.into_iter().map(whole).collect();
        told.insert(NAME.to_owned(), names.join(","));
    }
    Ok(told)
}

/// Brings an image to the registry that its name says, with the client's login. Gives the digest that it has there.
async fn push(service: &Service, job: &Job, name: &Reference) -> Result<String> {
    let session = session(service, job).await?;
    let auth = session.login(&name.registry).await;
    let name = name.familiar();
    let task = job.progress.begin(&format!("pushing {name}")).await;
    let (sender, mut steps) = mpsc::channel(QUEUE);
    let note = move |step: PushProgress| {
        if step.step != PushStep::Sending {
            // People miss a line if it does not fit.
            let _ = sender.try_send(step);
        }
    };
    let pushing = service.builder.images().push(&name, auth, note);
    tokio::pin!(pushing);
    let pushed = loop {
        tokio::select! {
            pushed = &mut pushing => break pushed,
            Some(step) = steps.recv() => {
                task.part(format!("pushing layer {}", step.digest), step.total).await;
            }
        }
    };
    Ok(task.end(pushed).await?.digest)
}

/// A name with its registry.
fn whole(name: Reference) -> String {
    let tag = name.tag.unwrap_or_default();
    format!("{}/{}:{tag}", name.registry, name.repository)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_that_are_not_built_are_refused_by_name() {
        let exporter = |kind: &str, option: &str, value: &str| Exporter {
            r#type: kind.to_owned(),
            attrs: HashMap::from([(option.to_owned(), value.to_owned())]),
        };
        for (kind, option, value, why) in [
            ("snapshot", "name", "x", "type snapshot"),
            ("moby", "compression", "zstd", "compression of an image"),
            ("oci", "tar", "false", "oci output into a folder"),
        ] {
            let error = check(&[exporter(kind, option, value)]).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        let image = exporter("moby", "push", "true");
        assert!(is_set(&image, "push", false) && !is_set(&image, "tar", false));
        check(&[image, exporter("local", "dest", "x"), exporter("oci", "tar", "true")]).unwrap();
    }
}
