//! `POST /images/create` with `fromSrc`: imports a root filesystem archive as an image.

use axum::body::Body;
use axum::response::Response;
use swarm_docker_types::progress::ProgressMessage;
use swarm_image::{NewImage, Origin};

use super::{emit_event, join_reference, json_progress, now_rfc3339, platform_param, upload};
use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;

/// The `fromSrc` value that selects the request body.
const BODY_SOURCE: &str = "-";

/// Imports the archive in `body` or at a URL, and streams the new image ID.
pub async fn import(api: &Api, query: &Query, body: Body) -> Result<Response> {
    let new_image = parse_options(query);
    let images = api.engine().images().clone();
    let url = match query.get("fromSrc") {
        BODY_SOURCE => None,
        url if url.contains("://") => Some(url.to_owned()),
        address => Some(format!("http://{address}")),
    };

    let owned_api = api.clone();
    json_progress::respond(api, |progress| async move {
        let image = match url {
            Some(url) => images.import_url(&url, new_image?).await?,
            None => {
                // Read the body even if the options are invalid: most clients read the response
                // only after the upload.
                let import = async |archive| {
                    Ok::<_, Error>(images.import_stream(archive, new_image?).await?)
                };
                upload::receive(body, |_| (), import).await?
            }
        };

        emit_event(&owned_api, "import", &image.id, &image.id, &image.config.labels);
        progress.send(ProgressMessage::status(image.id)).await;
        Ok(())
    })
    .await
}

fn parse_options(query: &Query) -> Result<NewImage> {
    let platform = platform_param(query)?;
    if let Some(platform) = platform.as_ref().filter(|platform| platform.os != "linux") {
        return Err(Error::invalid(format!("{platform}: operating system is not supported")));
    }

    let repository = query.get("repo");
    let comment = match query.get("message") {
        "" => format!("Imported from {}", without_secrets(query.get("fromSrc"))),
        message => message.to_owned(),
    };

    let mut new_image = NewImage {
        name: (!repository.is_empty()).then(|| join_reference(repository, query.get("tag"))),
        origin: Origin { comment, ..Origin::default() },
        created: Some(now_rfc3339()),
        platform,
        ..NewImage::default()
    };
    new_image.config = swarm_builder::apply_changes(new_image.config, &query.get_all("changes"))?;
    Ok(new_image)
}

/// Removes the credentials and the query from a URL, because viewers can read the comment of an
/// image.
fn without_secrets(url: &str) -> String {
    let url = url.split('?').next().unwrap_or_default();
    let authority_start = url.find("://").map_or(0, |index| index + "://".len());
    let (scheme, rest) = url.split_at(authority_start);

    let authority = rest.split('/').next().unwrap_or_default();
    let host_start = authority.rfind('@').map_or(0, |index| index + 1);
    format!("{scheme}{}", &rest[host_start..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comment_omits_url_secrets() {
        assert_eq!(without_secrets("https://u:p@host/a@b.tar?token=x"), "https://host/a@b.tar");
        assert_eq!(without_secrets(BODY_SOURCE), BODY_SOURCE);
    }
}
