//! Container lifecycle endpoints: start, stop, pause, update and remove.

use std::collections::HashSet;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_api::time::unix_nanos;
use swarm_docker_types::container::{PruneReport, UpdateResponse};
use swarm_docker_types::non_empty;
use swarm_engine::{ContainerState, Phase, RemoveVolumes, TerminalSize, parse_signal};
use swarm_spec::filter::FilterSet;
use swarm_standalone::host_config::ContainerSettings;
use swarm_standalone::{ContainersError, IfRunning};

use super::{find, limits};
use crate::api::Api;
use crate::audit::AuditHandle;
use crate::container_spec::{ContainerUpdate, parse_update, validate_name};
use crate::error::{Error, Result};
use crate::events::Event;
use crate::fields::Fields;
use crate::query::Query;
use crate::route::Path;
use crate::version::Version;

/// `POST /containers/{id}/start`: returns 304 if the container is already running.
pub async fn start(State(api): State<Api>, Path(id): Path<String>) -> Result<StatusCode> {
    let container = find(&api, &id)?;
    if container.is_paused {
        let message = "cannot start a paused container, try unpause instead";
        return Err(Error::new(StatusCode::CONFLICT, message));
    }
    if container.phase == Phase::Running {
        return Ok(StatusCode::NOT_MODIFIED);
    }

    api.engine().admit_container(&container).await?;
    match api.containers().start(&container.id).await {
        // A concurrent request started the container. After any other error, `--rm` may have
        // removed the container, which must not hide the cause.
        Err(ContainersError::InvalidState(_))
            if find(&api, &id).is_ok_and(|container| container.phase == Phase::Running) =>
        {
            Ok(StatusCode::NOT_MODIFIED)
        }
        Err(error) => Err(error.into()),
        Ok(()) => Ok(StatusCode::NO_CONTENT),
    }
}

/// Parses the stop signal and timeout.
fn stop_options(query: &Query) -> Result<(Option<i32>, Option<Duration>)> {
    let signal = match query.get("signal") {
        "" => None,
        name => Some(parse_signal(name).map_err(|error| Error::invalid(error.to_string()))?),
    };

    let timeout = match query.get("t") {
        "" => None,
        text => {
            let seconds: i64 = text.parse().map_err(|_| {
                Error::invalid(format!("invalid t '{text}': expected a number of seconds"))
            })?;
            // A negative timeout is effectively unlimited.
            Some(Duration::from_secs(u64::try_from(seconds).unwrap_or(u64::from(u32::MAX))))
        }
    };

    Ok((signal, timeout))
}

/// `POST /containers/{id}/stop`: returns 304 if the container is not running.
pub async fn stop(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let (signal, timeout) = stop_options(&query)?;
    let was_running = api.containers().stop(&find(&api, &id)?.id, signal, timeout).await?;
    Ok(if was_running { StatusCode::NO_CONTENT } else { StatusCode::NOT_MODIFIED })
}

/// `POST /containers/{id}/restart`
pub async fn restart_container(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let (signal, timeout) = stop_options(&query)?;
    let container = find(&api, &id)?;
    // The trust policy does not affect what is already running.
    if container.phase != Phase::Running {
        api.engine().admit_container(&container).await?;
    }
    api.containers().restart(&container.id, signal, timeout).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/kill`
pub async fn kill(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let signal = match query.get("signal") {
        "" => parse_signal("KILL"),
        name => parse_signal(name),
    };
    let signal = signal.map_err(|error| Error::invalid(error.to_string()))?;

    let container = find(&api, &id)?;
    if container.phase != Phase::Running && !api.containers().is_restarting(&container) {
        let message =
            format!("cannot kill container: {id}: container {} is not running", container.id);
        return Err(Error::new(StatusCode::CONFLICT, message));
    }

    api.containers().kill(&container.id, signal).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/pause`
pub async fn pause(State(api): State<Api>, Path(id): Path<String>) -> Result<StatusCode> {
    let container = find(&api, &id)?;
    if container.is_paused {
        let message = format!("Container {} is already paused", container.id);
        return Err(Error::new(StatusCode::CONFLICT, message));
    }

    ensure_running(&container)?;
    api.engine().pause(&container.id).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/unpause`
pub async fn unpause(State(api): State<Api>, Path(id): Path<String>) -> Result<StatusCode> {
    let container = find(&api, &id)?;
    if !container.is_paused {
        let message = format!("Container {} is not paused", container.id);
        return Err(Error::new(StatusCode::CONFLICT, message));
    }

    api.engine().unpause(&container.id).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn ensure_running(container: &ContainerState) -> Result<()> {
    if container.phase == Phase::Running {
        return Ok(());
    }
    let message = format!("container {} is not running", container.id);
    Err(Error::new(StatusCode::CONFLICT, message))
}

/// `POST /containers/{id}/rename`
pub async fn rename(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let name = validate_name(query.get("name").trim_start_matches('/'))?;
    if name.is_empty() {
        return Err(Error::invalid("Neither old nor new names may be empty"));
    }

    let container = find(&api, &id)?;
    if container.name == name {
        return Err(Error::invalid("Renaming a container with the same name as its current name"));
    }

    api.containers().rename(&container.id, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/update`: omitted settings are left unchanged.
pub async fn update(
    State(api): State<Api>,
    Path(id): Path<String>,
    Extension(version): Extension<Version>,
    body: Fields,
) -> Result<Json<UpdateResponse>> {
    let container = find(&api, &id)?;
    let current = &container.spec().resources;
    let auto_remove = ContainerSettings::from_container(&container).auto_remove;

    let ContainerUpdate { mut resources, restart } =
        parse_update(body, version, current, auto_remove).map_err(|error| Error {
            message: format!("Cannot update container {}: {error}", container.id),
            ..error
        })?;
    let warnings = limits::validate_for_host(&api, &mut resources)?;

    let has_changed = serde_json::to_value(&resources).ok() != serde_json::to_value(current).ok();
    api.containers().update(&container.id, has_changed.then_some(resources), restart).await?;
    Ok(Json(UpdateResponse { warnings }))
}

/// `POST /containers/{id}/resize`
pub async fn resize(State(api): State<Api>, Path(id): Path<String>, query: Query) -> Result<()> {
    let size = terminal_size(&query)?;
    let container = find(&api, &id)?;
    ensure_running(&container)?;

    api.engine().resize(&container.id, size).await?;
    let attributes = [("height", query.get("h")), ("width", query.get("w"))];
    api.emit_container_event(&container, "resize", &attributes);
    Ok(())
}

/// Parses the terminal height and width.
pub fn terminal_size(query: &Query) -> Result<TerminalSize> {
    Ok(TerminalSize {
        rows: parse_dimension(query.get("h"), "height")?,
        columns: parse_dimension(query.get("w"), "width")?,
    })
}

/// Accepts any 32-bit unsigned number, and limits it to what a terminal supports.
fn parse_dimension(text: &str, name: &str) -> Result<u16> {
    let reason = match text.parse::<i128>().map(u32::try_from) {
        Ok(Ok(size)) => return Ok(u16::try_from(size).unwrap_or(u16::MAX)),
        Ok(Err(_)) => "value out of range",
        Err(_) => "invalid syntax",
    };
    Err(Error::invalid(format!("invalid resize {name} \"{text}\": {reason}")))
}

/// `DELETE /containers/{id}/{alias}`: removes a link. Link names are prefixed with the name of the
/// owning container.
pub async fn remove_link(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let (id, alias) = name.trim_start_matches('/').split_once('/').unwrap_or_default();
    if !query.flag("link") {
        return Err(Error::not_found(format!("No such container: {id}/{alias}")));
    }
    api.containers().unlink(&find(&api, id)?.id, alias).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /containers/{id}`
pub async fn remove(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    if query.flag("link") {
        return Err(Error::invalid(format!("Cannot remove link {id}: expected CONTAINER/NAME")));
    }

    let volumes = if query.flag("v") { RemoveVolumes::Anonymous } else { RemoveVolumes::Keep };
    let if_running = if query.flag("force") { IfRunning::Kill } else { IfRunning::Fail };
    api.containers().remove(&find(&api, &id)?.id, if_running, volumes).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/prune`
pub async fn prune(
    State(api): State<Api>,
    audit: AuditHandle,
    query: Query,
) -> Result<Json<PruneReport>> {
    let filters = query.filters(&["label", "label!", "until"])?;
    let until = filters.until()?.unwrap_or_else(|| unix_nanos(std::time::SystemTime::now()));
    let should_prune =
        |container: &ContainerState| matches_prune_filters(container, &filters, until);

    let containers = api.engine().list();
    let mut reclaimed = 0_u64;
    for container in &containers {
        if container.phase == Phase::Running || !should_prune(container) {
            continue;
        }
        // A concurrently removed container uses no disk space.
        let size = api.engine().writable_layer_size(&container.id).await.unwrap_or(0);
        reclaimed = reclaimed.saturating_add(size);
    }

    let removed = api.containers().prune(should_prune).await?;

    let ids: HashSet<&String> = removed.iter().collect();
    let names = containers
        .iter()
        .filter(|container| ids.contains(&container.id))
        .map(|container| container.name.clone());
    audit.set_objects("container", &names.collect::<Vec<_>>());
    api.events().emit(Event::for_prune("container", reclaimed));

    Ok(Json(PruneReport { containers_deleted: non_empty(removed), space_reclaimed: reclaimed }))
}

fn matches_prune_filters(container: &ContainerState, filters: &FilterSet, until: i64) -> bool {
    i64::try_from(container.created_at).is_ok_and(|created| created < until)
        && filters.match_prune_labels(Some(container.labels()))
}
