//! `POST /images/load`: loads images from an archive.

use axum::extract::{Request, State};
use axum::response::Response;
use swarm_docker_types::progress::ProgressMessage;
use swarm_image::LoadedImage;

use super::json_progress::{self, ProgressWriter};
use super::{emit_event, reject_platform, upload};
use crate::api::Api;
use crate::audit::AuditHandle;
use crate::error::{Error, Result};
use crate::query::Query;

/// Loads images from the request body. Always responds with 200, because clients check the stream for errors. The
/// `untagged=1` parameter is an extension that ignores the image names in the archive.
pub async fn load(
    State(api): State<Api>,
    audit: AuditHandle,
    query: Query,
    request: Request,
) -> Result<Response> {
    let (owned_api, images) = (api.clone(), api.engine().images().clone());
    json_progress::respond(&api, |progress| async move {
        let on_progress = |received_bytes| {
            if !query.flag("quiet") {
                progress.report_progress("archive", "Loading", received_bytes, 0);
            }
        };
        let load = async |archive| {
            reject_platform(&query)?;
            Ok::<_, Error>(images.load_stream(archive, !query.flag("untagged")).await?)
        };
        match upload::receive(request.into_body(), on_progress, load).await {
            Ok(loaded) => {
                loaded
                    .iter()
                    .for_each(|image| emit_event(&owned_api, "load", &image.id, &image.id));
                let name =
                    |image: &LoadedImage| image.reference.clone().unwrap_or(image.id.clone());
                audit.set_objects("image", &loaded.iter().map(name).collect::<Vec<_>>());
                report_loaded(&progress, loaded).await;
            }
            Err(error) => {
                progress
                    .send_failure(error.status, ProgressMessage::error(error.message, None))
                    .await
            }
        }
        Ok(())
    })
    .await
}

/// Reports the loaded images. Clients parse these messages.
async fn report_loaded(progress: &ProgressWriter, loaded: Vec<LoadedImage>) {
    for image in loaded {
        let text = match image.reference {
            Some(name) => format!("Loaded image: {name}\n"),
            None => format!("Loaded image ID: {}\n", image.id),
        };
        progress.send(ProgressMessage::stream(text)).await;
    }
}
