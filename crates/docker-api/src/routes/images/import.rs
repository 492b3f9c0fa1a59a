//! `POST /images/create` with a body: imports a root filesystem archive as an image.

use axum::body::Body;
use axum::response::Response;
use swarm_docker_types::progress::ProgressMessage;
use swarm_image::{NewImage, Origin};

use super::{emit_event, join_reference, json_progress, now_rfc3339, platform_param, upload};
use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;

/// Docker's default comment for an imported image.
const DEFAULT_COMMENT: &str = "Imported from -";

/// Imports the archive in `body` and streams the new image ID.
pub async fn import(api: &Api, query: &Query, body: Body) -> Result<Response> {
    let (new_image, images) = (parse_options(query), api.engine().images().clone());
    let owned_api = api.clone();
    json_progress::respond(api, |progress| async move {
        // Read the body even if the options are invalid: most clients read the response only after the upload.
        let import =
            async |archive| Ok::<_, Error>(images.import_stream(archive, new_image?).await?);
        let image = upload::receive(body, |_| (), import).await?;
        emit_event(&owned_api, "import", &image.id, &image.id);
        progress.send(ProgressMessage::status(image.id)).await;
        Ok(())
    })
    .await
}

fn parse_options(query: &Query) -> Result<NewImage> {
    let (repository, message) = (query.get("repo"), query.get("message"));
    let comment = if message.is_empty() { DEFAULT_COMMENT } else { message }.to_owned();
    let mut new_image = NewImage {
        name: (!repository.is_empty()).then(|| join_reference(repository, query.get("tag"))),
        origin: Origin { comment, ..Origin::default() },
        created: Some(now_rfc3339()),
        platform: platform_param(query)?,
        ..NewImage::default()
    };
    new_image.config = swarm_builder::apply_changes(new_image.config, &query.get_all("changes"))?;
    Ok(new_image)
}
