//! `POST /build/sync`, an extension of `POST /build` for `swarmctl` and followed stacks, which
//! sends only the files that the node does not have.
//!
//! The parameters and the progress are those of version 1. The body is in the format of
//! `swarm_build_context::wire`: it pauses after the listing, until the client has read the
//! [`FileRequest`] in the first line of the response.

use std::io;

use axum::extract::{Request, State};
use axum::response::Response;
use futures::TryStreamExt;
use swarm_api::text::size::format_decimal;
use swarm_client::build::FileRequest;
use swarm_docker_types::progress::ProgressMessage;
use tokio_util::io::{StreamReader, SyncIoBridge};

use super::error::to_api_error;
use super::request::{Params, is_version_2};
use super::text_stream;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;
use crate::routes::images::json_progress;

/// Receives the changes to a context, and builds it.
pub async fn build(State(api): State<Api>, query: Query, request: Request) -> Result<Response> {
    let (parts, body) = request.into_parts();
    let owned_api = api.clone();
    json_progress::respond(&api, |progress| async move {
        let api = &owned_api;
        let params = Params::parse(api, &query, &parts.headers).await?;
        if is_version_2(&query) || !params.remote.is_empty() {
            return Err(Error::invalid("version 2 and remote contexts require POST /build"));
        }

        let chunks = body.into_data_stream().map_err(io::Error::other);
        let input = Box::new(SyncIoBridge::new(StreamReader::new(chunks)));
        let sync = api.builder().begin_sync(api.context_owner(), params.request.clone(), input);
        let sync = sync.await.map_err(to_api_error)?;

        progress.send(FileRequest::new(&sync.missing_files())).await;
        let (context, stats) = sync.finish().await.map_err(to_api_error)?;
        if !params.is_quiet {
            let size = format_decimal(stats.bytes);
            let text = format!("Changed files in the build context: {} ({size})\n", stats.files);
            progress.send(ProgressMessage::stream(text)).await;
        }

        text_stream::build(api, &progress, params, Some(context)).await
    })
    .await
}
