//! `/exec`: runs commands in containers on this node.

mod run;

use axum::Extension;
use axum::extract::{FromRequest, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use serde_json::Value;
use swarm_api::detach_keys::DetachKeys;
use swarm_docker_types::exec::ExecInspect;
use swarm_docker_types::response::IdResponse;
use swarm_engine::{Command, Phase, TerminalSize};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::execs::ExecConfig;
use crate::fields::Fields;
use crate::hijack::UpgradeRequest;
use crate::logs::LogFormat;
use crate::query::Query;
use crate::route::Path;
use crate::routes::containers::{find, terminal_size};
use crate::version::Version;

/// `POST /containers/{id}/exec`
pub async fn create(
    State(api): State<Api>,
    Path(id): Path<String>,
    mut body: Fields,
) -> Result<(StatusCode, Json<IdResponse>)> {
    let container = find(&api, &id)?;
    if container.phase != Phase::Running {
        let message = format!("container {} is not running", container.id);
        return Err(Error::new(StatusCode::CONFLICT, message));
    }
    if container.is_paused {
        let message = format!("Container {id} is paused, unpause the container before exec");
        return Err(Error::new(StatusCode::CONFLICT, message));
    }
    let privileged = body.flag("Privileged")?;
    if privileged {
        api.deny_operator("a privileged command")?;
    }
    let args = body.strings("Cmd")?;
    if args.is_empty() {
        return Err(Error::invalid("No exec command specified"));
    }
    let detach_keys = body.string("DetachKeys")?;
    let parsed_detach_keys =
        DetachKeys::parse(&detach_keys).map_err(|e| Error::invalid(e.to_string()))?;
    let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
    let command = Command {
        args,
        env: body.strings("Env")?,
        workdir: non_empty(body.string("WorkingDir")?),
        user: non_empty(body.string("User")?),
        privileged,
    };
    let emitter = (api.events().clone(), Event::for_container(&container, ""));
    let config = ExecConfig {
        container: container.id,
        command,
        has_terminal: body.flag("Tty")?,
        terminal_size: parse_console_size(&body.take("ConsoleSize")).unwrap_or_default(),
        stdin: body.flag("AttachStdin")?,
        stdout: body.flag("AttachStdout")?,
        stderr: body.flag("AttachStderr")?,
        detach_keys,
        parsed_detach_keys,
    };
    let id = api.execs().create(config, Some(emitter))?;
    Ok((StatusCode::CREATED, Json(IdResponse { id })))
}

/// Parses a `[height, width]` array.
fn parse_console_size(value: &Value) -> Option<TerminalSize> {
    let dimension = |index: usize| {
        value.get(index)?.as_u64().and_then(|dimension| u16::try_from(dimension).ok())
    };
    Some(TerminalSize { rows: dimension(0)?, columns: dimension(1)? })
}

/// `POST /exec/{id}/start`
pub async fn start(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    mut request: Request,
) -> Result<Response> {
    let upgrade = UpgradeRequest::from_request(&mut request);
    let mut body = Fields::from_request(request, &()).await?;
    let exec = api.execs().get(&id)?;
    let size = parse_console_size(&body.take("ConsoleSize")).unwrap_or(exec.config.terminal_size);
    if body.flag("Detach")? {
        run::start_detached(&api, exec, size).await?;
        return Ok(StatusCode::OK.into_response());
    }
    // The start request determines the output framing, regardless of the TTY setting at creation.
    let format = LogFormat::new(body.flag("Tty")?, version);
    // `StartFirst` is an extension that reports a start failure in the response status.
    if body.flag("StartFirst")?
        && let Some(upgrade) = upgrade
    {
        return run::start_before_upgrade(&api, exec, size, format, upgrade).await;
    }
    run::start_attached(&api, exec, size, format, upgrade).await
}

/// `POST /exec/{id}/resize`
pub async fn resize(State(api): State<Api>, Path(id): Path<String>, query: Query) -> Result<()> {
    let size = terminal_size(&query)?;
    api.execs().get(&id)?.resize(size)
}

/// `GET /exec/{id}/json`
pub async fn inspect(State(api): State<Api>, Path(id): Path<String>) -> Result<Json<ExecInspect>> {
    Ok(Json(api.execs().get(&id)?.inspect()))
}
