//! `POST /images/load`: the images of an archive.

use axum::extract::{Request, State};
use axum::response::Response;
use serde_json::json;
use swarm_engine::image::LoadedImage;

use super::lines::{self, Lines};
use super::{refuse_platform, tell, upload};
use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;
use crate::record::Audit;

/// The answer has the status 200 in any case: clients look for failures in its lines. The extension `untagged=1` ignores the
/// names in the archive.
pub async fn load(
    State(api): State<Api>,
    audit: Audit,
    query: Query,
    request: Request,
) -> Result<Response> {
    let (own, images) = (api.clone(), api.engine().images().clone());
    lines::answer(&api, |lines| async move {
        let heard = |count| {
            if !query.flag("quiet") {
                lines.progress("archive", "Loading", count, 0);
            }
        };
        let load = async |archive| {
            refuse_platform(&query)?;
            Ok::<_, Error>(images.load_stream(archive, !query.flag("untagged")).await?)
        };
        match upload::take(request.into_body(), heard, load).await {
            Ok(loaded) => {
                loaded.iter().for_each(|image| tell(&own, "load", &image.id, &image.id));
                let name =
                    |image: &LoadedImage| image.reference.clone().unwrap_or(image.id.clone());
                audit.set_objects("image", &loaded.iter().map(name).collect::<Vec<_>>());
                say(&lines, loaded).await;
            }
            Err(error) => lines.fail(error.status, lines::failure(&error)).await,
        }
        Ok(())
    })
    .await
}

/// Clients find the images by these words.
async fn say(lines: &Lines, loaded: Vec<LoadedImage>) {
    for image in loaded {
        let text = match image.reference {
            Some(name) => format!("Loaded image: {name}\n"),
            None => format!("Loaded image ID: {}\n", image.id),
        };
        lines.say(json!({ "stream": text })).await;
    }
}
