//! Image transfers: push, and copy between nodes.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use futures::{Stream, TryStreamExt};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Builder;
use hyper::{Method, Request, Response};
use serde::Serialize;
use swarm_api::RegistryAuth;
use swarm_docker_types::auth::AuthConfig;
use swarm_docker_types::progress::{Aux, ProgressMessage};

use super::error::ImageError;
use crate::engine::{Engine, EngineError, api_path, empty_body, read_json_lines, stream_body};
use crate::frontend::{Frontend, Unattended};

/// Pushes an image from a node, and returns the digest of the pushed manifest or index.
pub async fn push(
    engine: &Engine,
    name: &str,
    frontend: &dyn Frontend,
) -> Result<String, ImageError> {
    let request = Request::post(api_path(&["images", name, "push"], &[]));
    let request = with_auth(request, frontend.registry_auth(name).await)?;
    let response = engine.send(request.body(empty_body()).map_err(EngineError::from)?).await?;

    match follow_progress(response, frontend).await?.pop() {
        Some(result) => Ok(result.digest),
        None => Err(ImageError::Interrupted(format!("the push of {name} did not finish"))),
    }
}

/// Copies an image between nodes. Returns `false` if the source node does not have the image. The
/// source node controls the tags in the archive, so `with_tags` must be `false` unless that node is
/// trusted.
pub async fn copy_image(
    from: &Engine,
    to: &Engine,
    image: &str,
    with_tags: bool,
) -> Result<bool, ImageError> {
    let path = api_path(&["images", "get"], &[("names", image)]);
    let archive = match from.request(Method::GET, path).await {
        Ok(archive) => archive.into_body().into_data_stream(),
        Err(error) if error.is_not_found() => return Ok(false),
        Err(error) => return Err(error.into()),
    };

    let query = [("quiet", "1"), ("untagged", if with_tags { "0" } else { "1" })];
    let request = Request::post(api_path(&["images", "load"], &query))
        .header(CONTENT_TYPE, "application/x-tar")
        .body(stream_body(archive.map_err(std::io::Error::other)))
        .map_err(EngineError::from)?;

    follow_progress(to.send(request).await?, &Unattended).await?;
    Ok(true)
}

/// Adds the `X-Registry-Auth` header that Docker clients send.
pub fn with_auth(request: Builder, auth: Option<RegistryAuth>) -> Result<Builder, EngineError> {
    with_json_header(request, "X-Registry-Auth", &AuthConfig::from(auth.unwrap_or_default()))
}

/// Adds a header with base64-encoded JSON.
pub(crate) fn with_json_header(
    request: Builder,
    name: &str,
    value: &impl Serialize,
) -> Result<Builder, EngineError> {
    Ok(request.header(name, URL_SAFE.encode(serde_json::to_vec(value)?)))
}

/// Reports a progress stream until EOF, and returns its `aux` messages. Fails if the stream reports
/// an error.
pub async fn follow_progress(
    response: Response<Incoming>,
    frontend: &dyn Frontend,
) -> Result<Vec<Aux>, ImageError> {
    follow_messages(read_json_lines(response), frontend).await
}

/// Like [`follow_progress`], for a response that has been decoded.
pub(crate) async fn follow_messages(
    mut messages: impl Stream<Item = Result<ProgressMessage, EngineError>> + Unpin,
    frontend: &dyn Frontend,
) -> Result<Vec<Aux>, ImageError> {
    let mut results = Vec::new();

    while let Some(message) = messages.try_next().await? {
        if let Some(error) = &message.error {
            let error = error.trim_end().to_owned();
            return Err(match &message.error_detail {
                Some(detail) if detail.temporary => ImageError::Interrupted(error),
                _ => ImageError::Failed(error),
            });
        }

        frontend.progress(&message).map_err(ImageError::Output)?;
        results.extend(message.aux);
    }

    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_error_that_the_node_marks_as_temporary_is_transient() {
        for (message, expected) in [
            (ProgressMessage::temporary_error("registry is unreachable".to_owned()), true),
            (ProgressMessage::error("no such image".to_owned(), None), false),
        ] {
            let messages = futures::stream::iter([Ok(message)]);
            let result = follow_messages(messages, &crate::frontend::Unattended).await;
            assert_eq!(result.err().map(|error| error.is_transient()), Some(expected));
        }
    }
}
