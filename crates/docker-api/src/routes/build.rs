//! `/build`: an image of a folder with a Dockerfile, by the calls of Docker's classic builder. `/build/prune`: what builds keep.

mod output;
mod request;

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{Json, Response};
use axum::routing::post;
use serde_json::{Value, json};
use swarm_build::{BuildError, Builder, Built, Context, Usage, file_name};
use swarm_docker_json::time::rfc3339;
use swarm_dockerfile::excerpt;
use tokio::sync::mpsc;
use tokio_util::io::SyncIoBridge;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;
use crate::routes::events::untagged;
use crate::routes::images::lines::{self, Lines};
use crate::routes::images::{tell, upload};
use output::{Shown, short};

/// Events that wait for a slow client.
const QUEUE: usize = 256;

/// The calls of this module.
pub fn routes() -> Router<Api> {
    Router::new().route("/build", post(build)).route("/build/prune", post(prune))
}

async fn build(State(api): State<Api>, query: Query, request: Request) -> Result<Response> {
    let (parts, body) = request.into_parts();
    let mut wanted = request::read(&api, &query).await?;
    let credentials = Arc::new(request::credentials(&parts.headers)?);
    let (own, is_quiet, remote) = (api.clone(), query.flag("q"), query.text("remote").to_owned());
    let name = Some(query.text("dockerfile")).filter(|name| !name.is_empty());
    let name = name.unwrap_or("Dockerfile").to_owned();
    let tags = query.texts("t").into_iter().filter(|tag| !tag.is_empty()).map(str::to_owned);
    let tags: Vec<String> = tags.collect();
    lines::answer(&api, |lines| async move {
        let images = own.engine().images();
        let unpack =
            |archive| async move { Context::unpack(images, SyncIoBridge::new(archive)).await };
        let context = match remote.as_str() {
            "" => upload::take(body, |_| (), unpack).await,
            address => Context::at(images, address).await,
        };
        let context = context.map_err(of_build)?;
        let text = context.dockerfile(&name).await.map_err(of_build)?;
        wanted.dockerfile = text.clone();
        let (events, mut told) = mpsc::channel(QUEUE);
        let building = async {
            let made = own.builder().build(wanted, context, credentials, events).await?;
            made.name(&tags).await
        };
        let showing = async {
            let mut shown = Shown::default();
            while let Some(event) = told.recv().await {
                let text = shown.text(event.what);
                if !is_quiet && !text.is_empty() {
                    lines.say(json!({ "stream": text })).await;
                }
            }
        };
        let (built, ()) = tokio::join!(building, showing);
        match built {
            Ok(built) => end(&own, &lines, built, is_quiet).await,
            Err(error) => {
                if let Some(place) =
                    error.lines().filter(|_| error.exit_code().is_some() || is_late(&error))
                {
                    lines.say(json!({ "stream": excerpt(&text, file_name(&name), place) })).await;
                }
                return fail(&lines, error).await;
            }
        }
        Ok(())
    })
    .await
}

/// Whether something was told before the error, so that the answer has begun.
fn is_late(error: &BuildError) -> bool {
    matches!(error, BuildError::Step { .. })
}

/// Clients find the image by these words.
async fn end(api: &Api, lines: &Lines, built: Built, is_quiet: bool) {
    if is_quiet {
        return lines.say(json!({ "stream": format!("{}\n", built.id) })).await;
    }
    lines.say(json!({ "aux": { "ID": built.id } })).await;
    let text = format!("Successfully built {}\n", short(&built.id));
    lines.say(json!({ "stream": text })).await;
    for name in built.names {
        tell(api, "tag", &built.id, untagged(&name));
        lines.say(json!({ "stream": format!("Successfully tagged {name}\n") })).await;
    }
}

async fn fail(lines: &Lines, error: BuildError) -> Result<()> {
    let Some(code) = error.exit_code() else { return Err(of_build(error)) };
    // Clients know it by these words, with a capital.
    let message = error.cause().to_string().replacen("the", "The", 1);
    let detail = json!({ "code": code, "message": message });
    let line = json!({ "errorDetail": detail, "error": message });
    lines.fail(axum::http::StatusCode::INTERNAL_SERVER_ERROR, line).await;
    Ok(())
}

/// The error with the status that Docker has for its cause.
pub fn of_build(error: BuildError) -> Error {
    let message = error.to_string();
    let cause = match error {
        BuildError::Step { source, .. } => of_build(*source),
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

/// Removes what no build has used lately, or what no image has.
async fn prune(State(api): State<Api>, query: Query) -> Result<Json<Value>> {
    let filters = query.filters(&["id", "until"])?;
    let until = filters.until()?;
    let builder: &Builder = api.builder();
    let keep = ["keep-storage", "reserved-space", "max-used-space"];
    let keep = keep.iter().map(|name| query.text(name)).find(|text| !["", "0"].contains(text));
    let (removed, freed) = match keep {
        Some(text) => {
            let wrong = |_| Error::invalid(format!("invalid keep-storage '{text}': want bytes"));
            builder.trim(text.parse().map_err(wrong)?).await
        }
        None => {
            let is_all = query.flag("all");
            let ids = filters.of("id").to_vec();
            let nanos = |seconds: u64| {
                i64::try_from(seconds).unwrap_or(i64::MAX).saturating_mul(1_000_000_000)
            };
            let passes = |usage: &Usage| {
                (is_all || !usage.is_shared)
                    && until.is_none_or(|until| nanos(usage.used) < until)
                    && (ids.is_empty() || ids.iter().any(|id| usage.id.starts_with(id)))
            };
            builder.prune(passes).await
        }
    }
    .map_err(of_build)?;
    Ok(Json(json!({ "CachesDeleted": removed, "SpaceReclaimed": freed })))
}

/// What `/system/df` shows.
pub async fn usage(api: &Api) -> Result<Value> {
    let time = |seconds: u64| {
        let time = UNIX_EPOCH + Duration::from_secs(seconds);
        rfc3339(Some(&swarm_api::time::timestamp(time)))
    };
    let shown = |usage: Usage| {
        json!({
            "ID": usage.id,
            "Type": if usage.is_folder { "exec.cachemount" } else { "regular" },
            // It has the command line and the build arguments of the step.
            "Description": if api.is_restricted() { "" } else { usage.description.as_str() },
            "InUse": false,
            "Shared": usage.is_shared,
            "Size": usage.size,
            "CreatedAt": time(usage.created),
            "LastUsedAt": time(usage.used),
            "UsageCount": usage.uses,
        })
    };
    let all = api.builder().usage().await.map_err(of_build)?;
    Ok(all.into_iter().map(shown).collect())
}
