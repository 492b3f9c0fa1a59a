//! `/exec`: runs commands in containers on this node.

mod run;

use std::sync::Arc;

use axum::Extension;
use axum::extract::{FromRequest, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use serde_json::Value;
use swarm_docker_types::exec::ExecInspect;
use swarm_docker_types::response::IdResponse;
use swarm_engine::{Command, ContainerState, Phase, TerminalSize};
use swarm_spec::detach_keys::DetachKeys;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::execs::{self, Exec, ExecConfig};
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
    ensure_active(&api, &container, &id)?;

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
        DetachKeys::parse(&detach_keys).map_err(|error| Error::invalid(error.to_string()))?;

    let command = Command {
        args,
        env: body.strings("Env")?,
        workdir: Some(body.string("WorkingDir")?).filter(|workdir| !workdir.is_empty()),
        user: Some(body.string("User")?).filter(|user| !user.is_empty()),
        privileged,
    };
    if let Some(user) = command.user.as_deref().filter(|user| contains_name(user))
        && let Some(message) = api.engine().unknown_user_error(&container.id, user).await
    {
        return Err(Error::invalid(message));
    }

    let emitter = (api.events().clone(), Event::for_container(&container, ""));
    let config = ExecConfig {
        container_started_at: container.started_at,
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

/// Fails unless commands can run in the container. `reference` is the name or ID in the request.
fn ensure_active(api: &Api, container: &ContainerState, reference: &str) -> Result<()> {
    let id = &container.id;
    let message = match container.phase {
        Phase::Running if container.is_paused => {
            format!("Container {reference} is paused, unpause the container before exec")
        }
        Phase::Running => return Ok(()),
        _ if api.containers().is_restarting(container) => {
            format!("Container {id} is restarting, wait until the container is running")
        }
        _ => format!("container {id} is not running"),
    };
    Err(Error::new(StatusCode::CONFLICT, message))
}

/// Returns whether `USER[:GROUP]` must be looked up in the container's account files.
fn contains_name(user: &str) -> bool {
    !user.bytes().all(|byte| byte.is_ascii_digit() || byte == b':')
}

/// Looks up an instance and its container. An instance does not outlive its container.
fn find_exec(api: &Api, id: &str) -> Result<(Arc<Exec>, ContainerState)> {
    let exec = api.execs().get(id)?;
    match api.engine().inspect(&exec.config.container) {
        Ok(container) if !exec.has_expired(&container) => Ok((exec, container)),
        _ => Err(execs::not_found(id)),
    }
}

/// Parses a `[height, width]` array.
fn parse_console_size(value: &Value) -> Option<TerminalSize> {
    let rows = value.get(0)?.as_u64()?.try_into().ok()?;
    let columns = value.get(1)?.as_u64()?.try_into().ok()?;
    Some(TerminalSize { rows, columns })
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

    let (exec, container) = find_exec(&api, &id)?;
    ensure_active(&api, &container, &container.id)?;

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
    let (exec, container) = find_exec(&api, &id)?;
    ensure_active(&api, &container, &container.id)?;
    exec.resize(size)
}

/// `GET /exec/{id}/json`
pub async fn inspect(State(api): State<Api>, Path(id): Path<String>) -> Result<Json<ExecInspect>> {
    Ok(Json(find_exec(&api, &id)?.0.inspect()))
}
