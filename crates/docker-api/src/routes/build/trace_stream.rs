//! Version 2 of `POST /build`, which reports progress as BuildKit status messages.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use swarm_builder::Context;
use swarm_builder::buildkit::{HttpBuild, HttpContext};
use swarm_docker_types::progress::ProgressMessage;
use tokio::sync::mpsc;

use super::error::from_buildkit_error;
use super::request::Params;
use super::text_stream::image_message;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;
use crate::routes::images::json_progress::ProgressWriter;

/// Number of status messages buffered for a slow client.
const TRACE_QUEUE_SIZE: usize = 64;
/// Values of `remote` that select the client's session, or a second request, as the source of the
/// context.
const SESSION_REMOTE: &str = "client-session";
const UPLOAD_REMOTE: &str = "upload-request";
/// Prefix of the build ID in that second request.
const UPLOAD_ID_PREFIX: &str = "upload-request:";
/// IDs of the messages that carry a status update and the image ID.
const TRACE_ID: &str = "moby.buildkit.trace";
const IMAGE_ID: &str = "moby.image.id";

/// A status update.
#[derive(Serialize)]
struct TraceMessage {
    id: &'static str,
    /// Base64-encoded protobuf message.
    aux: String,
}

/// An element of the `outputs` parameter.
#[derive(Deserialize)]
struct Output {
    #[serde(rename = "Type", alias = "type")]
    kind: String,
    #[serde(rename = "Attrs", alias = "attrs", default)]
    attrs: Option<HashMap<String, String>>,
}

/// Runs a build, or provides the context for one. `body` is `None` if the context is remote.
pub async fn build(
    api: &Api,
    progress: &ProgressWriter,
    query: &Query,
    params: Params,
    body: Option<Context>,
) -> Result<()> {
    let Params { request, credentials, remote, dockerfile_path, tags, squash, is_quiet } = params;
    let id = query.get("buildid").to_owned();
    let session_id = query.get("session").to_owned();

    let context = match (body, id.strip_prefix(UPLOAD_ID_PREFIX)) {
        (Some(context), Some(id)) => {
            return api.buildkit().provide_context(id, context).await.map_err(from_buildkit_error);
        }
        (Some(context), None) => HttpContext::Body(context),
        (None, _) if remote == SESSION_REMOTE => HttpContext::Session,
        (None, _) if remote == UPLOAD_REMOTE => HttpContext::SeparateUpload,
        (None, _) => HttpContext::Url(remote),
    };

    let output = parse_output(query.get("outputs"))?
        .map(|output| (output.kind, output.attrs.unwrap_or_default()));
    let build = HttpBuild {
        id,
        session_id,
        request,
        credentials,
        context,
        dockerfile_path,
        tags,
        output,
        squash,
    };

    let (trace, mut updates) = mpsc::channel::<Vec<u8>>(TRACE_QUEUE_SIZE);
    let report = async {
        while let Some(update) = updates.recv().await {
            if !is_quiet {
                progress.send(TraceMessage { id: TRACE_ID, aux: STANDARD.encode(update) }).await;
            }
        }
    };
    let (result, ()) = tokio::join!(api.buildkit().build(build, trace), report);
    let Some(image) = result.map_err(from_buildkit_error)? else { return Ok(()) };

    let message = if is_quiet {
        ProgressMessage::stream(format!("{image}\n"))
    } else {
        ProgressMessage { id: IMAGE_ID.to_owned(), ..image_message(image) }
    };
    progress.send(message).await;
    Ok(())
}

fn parse_output(text: &str) -> Result<Option<Output>> {
    if text.is_empty() {
        return Ok(None);
    }

    let outputs: Option<Vec<Output>> = serde_json::from_str(text)
        .map_err(|error| Error::invalid(format!("invalid outputs specified: {error}")))?;
    let mut outputs = outputs.unwrap_or_default();
    match outputs.len() {
        0 | 1 => Ok(outputs.pop()),
        _ => Err(Error::invalid("multiple outputs not supported")),
    }
}
