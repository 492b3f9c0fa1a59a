//! `/build` builds an image from a build context using Docker's classic builder API. `/build/prune` prunes the build cache.

mod output;
mod request;

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::extract::{Request, State};
use axum::response::{Json, Response};
use swarm_builder::{
    BuildError, Builder, BuiltImage, CacheRecord, Context, PrunePolicy, dockerfile_display_name,
};
use swarm_docker_types::progress::{Aux, ProgressMessage};
use swarm_docker_types::system::{BuildCacheRecord, BuildPruneReport};
use swarm_docker_types::time::rfc3339;
use swarm_dockerfile::excerpt;
use tokio::sync::mpsc;
use tokio_util::io::SyncIoBridge;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;
use crate::routes::images::json_progress::{self, ProgressWriter};
use crate::routes::images::{emit_event, upload};
use output::{OutputFormatter, short_id};
use swarm_reference::strip_tag;

/// Number of build events buffered for a slow client.
const EVENT_QUEUE_SIZE: usize = 256;

/// `POST /build`
pub async fn build(State(api): State<Api>, query: Query, request: Request) -> Result<Response> {
    let (parts, body) = request.into_parts();
    let mut build_request = request::parse(&api, &query).await?;
    let credentials = Arc::new(request::credentials(&parts.headers)?);
    let (owned_api, is_quiet, remote_url) =
        (api.clone(), query.flag("q"), query.get("remote").to_owned());
    let dockerfile_name =
        Some(query.get("dockerfile")).filter(|dockerfile_name| !dockerfile_name.is_empty());
    let dockerfile_name = dockerfile_name.unwrap_or("Dockerfile").to_owned();
    let tags = query.get_all("t").into_iter().filter(|tag| !tag.is_empty()).map(str::to_owned);
    let tags: Vec<String> = tags.collect();
    json_progress::respond(&api, |progress| async move {
        let images = owned_api.engine().images();
        let unpack =
            |archive| async move { Context::unpack(images, SyncIoBridge::new(archive)).await };
        let context = match remote_url.as_str() {
            "" => upload::receive(body, |_| (), unpack).await,
            address => Context::from_url(images, address).await,
        };
        let context = context.map_err(to_api_error)?;
        let dockerfile = context.take_dockerfile(&dockerfile_name).await.map_err(to_api_error)?;
        build_request.dockerfile = dockerfile.clone();
        let (events, mut event_rx) = mpsc::channel(EVENT_QUEUE_SIZE);
        let run_build = async {
            let result =
                owned_api.builder().build(build_request, context, credentials, events).await?;
            result.store(&tags).await
        };
        let stream_output = async {
            let mut formatter = OutputFormatter::default();
            while let Some(event) = event_rx.recv().await {
                let text = formatter.format(event.kind);
                if !is_quiet && !text.is_empty() {
                    progress.send(ProgressMessage::stream(text)).await;
                }
            }
        };
        let (result, ()) = tokio::join!(run_build, stream_output);
        match result {
            Ok(image) => report_success(&owned_api, &progress, image, is_quiet).await,
            Err(error) => {
                if let Some(span) =
                    error.lines().filter(|_| error.exit_code().is_some() || is_step_error(&error))
                {
                    let name = dockerfile_display_name(&dockerfile_name);
                    progress.send(ProgressMessage::stream(excerpt(&dockerfile, name, span))).await;
                }
                return report_failure(&progress, error).await;
            }
        }
        Ok(())
    })
    .await
}

/// Returns whether the error occurred in a build step, after the response has started.
fn is_step_error(error: &BuildError) -> bool {
    matches!(error, BuildError::Step { .. })
}

/// Reports a successful build. Clients parse these messages to find the image ID.
async fn report_success(api: &Api, progress: &ProgressWriter, image: BuiltImage, is_quiet: bool) {
    if is_quiet {
        return progress.send(ProgressMessage::stream(format!("{}\n", image.id))).await;
    }
    let aux = Some(Aux { id: image.id.clone(), ..Aux::default() });
    progress.send(ProgressMessage { aux, ..ProgressMessage::default() }).await;
    let text = format!("Successfully built {}\n", short_id(&image.id));
    progress.send(ProgressMessage::stream(text)).await;
    for name in image.names {
        emit_event(api, "tag", &image.id, strip_tag(&name));
        progress.send(ProgressMessage::stream(format!("Successfully tagged {name}\n"))).await;
    }
}

async fn report_failure(progress: &ProgressWriter, error: BuildError) -> Result<()> {
    let Some(code) = error.exit_code() else { return Err(to_api_error(error)) };
    // Clients match the capitalized message.
    let message = error.cause().to_string().replacen("the", "The", 1);
    let line = ProgressMessage::error(message, Some(code));
    progress.send_failure(axum::http::StatusCode::INTERNAL_SERVER_ERROR, line).await;
    Ok(())
}

/// Converts a build error to an API error, with the status code that Docker uses for its cause.
pub fn to_api_error(error: BuildError) -> Error {
    let message = error.to_string();
    let cause = match error {
        BuildError::Step { source, .. } => to_api_error(*source),
        BuildError::Image(error) => error.into(),
        BuildError::Engine(error) => error.into(),
        BuildError::Containers(error) => error.into(),
        BuildError::Io { .. } | BuildError::Interrupted => {
            Error::new(axum::http::StatusCode::INTERNAL_SERVER_ERROR, "")
        }
        _ => Error::invalid(""),
    };
    Error { message, ..cause }
}

/// Prunes build cache entries that were not used recently or are not referenced by an image.
pub async fn prune(State(api): State<Api>, query: Query) -> Result<Json<BuildPruneReport>> {
    let filters = query.filters(&["id", "until"])?;
    let until = filters.until()?;
    let builder: &Builder = api.builder();
    let keep_storage_params = ["keep-storage", "reserved-space", "max-used-space"];
    let keep_storage = keep_storage_params
        .iter()
        .map(|name| query.get(name))
        .find(|text| !["", "0"].contains(text));
    let parse = |text: &str| {
        text.parse().map_err(|_| {
            Error::invalid(format!("invalid keep-storage '{text}': expected a number of bytes"))
        })
    };
    let policy = PrunePolicy {
        include_shared: query.flag("all"),
        until: until.map(|nanos| u64::try_from(nanos / 1_000_000_000).unwrap_or(0)),
        id_prefixes: filters.values("id").to_vec(),
        keep_bytes: keep_storage.map(parse).transpose()?,
    };
    let (removed, freed) = builder.prune_cache(&policy).await.map_err(to_api_error)?;
    Ok(Json(BuildPruneReport { caches_deleted: removed, space_reclaimed: freed }))
}

/// Returns the build cache usage for `/system/df`.
pub async fn cache_usage(api: &Api) -> Result<Vec<BuildCacheRecord>> {
    let format_time = |seconds: u64| {
        let time = UNIX_EPOCH + Duration::from_secs(seconds);
        rfc3339(Some(&swarm_api::time::timestamp(time)))
    };
    let convert = |usage: CacheRecord| BuildCacheRecord {
        id: usage.id,
        kind: if usage.is_cache_mount { "exec.cachemount" } else { "regular" }.to_owned(),
        // The description contains the step's command line and build arguments.
        description: if api.is_restricted() { String::new() } else { usage.description },
        in_use: false,
        shared: usage.is_shared,
        size: usage.size,
        created_at: format_time(usage.created),
        last_used_at: format_time(usage.last_used),
        usage_count: usage.usage_count,
    };
    let entries = api.builder().cache_records().await.map_err(to_api_error)?;
    Ok(entries.into_iter().map(convert).collect())
}
