//! What is done with a container after it was made: it is started, ended, suspended, changed and removed.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Json;
use serde_json::{Value, json};
use swarm_api::time::nanos_of;
use swarm_containers::ContainersError;
use swarm_engine::{ContainerState, Phase, RemoveVolumes, TerminalSize, signal};

use super::{find, limits};
use crate::api::Api;
use crate::container_spec::{checked, resources, restart};
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::query::{Filters, Query};
use crate::record::Audit;

/// `start`: 304 if it runs already.
pub async fn start(State(api): State<Api>, Path(id): Path<String>) -> Result<StatusCode> {
    let container = find(&api, &id)?;
    if container.is_paused {
        let text = "cannot start a paused container, try unpause instead";
        return Err(Error::new(StatusCode::CONFLICT, text));
    }
    if container.phase == Phase::Running {
        return Ok(StatusCode::NOT_MODIFIED);
    }
    match api.containers().start(&container.id).await {
        // Somebody else has just started it.
        Err(ContainersError::WrongState(_)) if find(&api, &id)?.phase == Phase::Running => {
            Ok(StatusCode::NOT_MODIFIED)
        }
        started => started.map(|()| StatusCode::NO_CONTENT).map_err(Into::into),
    }
}

/// The signal and the patience that a stop is asked for.
fn manner(query: &Query) -> Result<(Option<i32>, Option<Duration>)> {
    let asked = Some(query.text("signal")).filter(|text| !text.is_empty());
    let signal = asked.map(|text| signal(text).map_err(Error::invalid)).transpose()?;
    let grace = match query.text("t") {
        "" => None,
        text => {
            let wrong = |_| Error::invalid(format!("invalid t '{text}': want seconds"));
            let seconds = text.parse::<i64>().map_err(wrong)?;
            Some(Duration::from_secs(u64::try_from(seconds).unwrap_or(u64::from(u32::MAX))))
        }
    };
    Ok((signal, grace))
}

/// `stop`: 304 if it does not run.
pub async fn stop(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let (signal, grace) = manner(&query)?;
    let was_running = api.containers().stop(&find(&api, &id)?.id, signal, grace).await?;
    Ok(if was_running { StatusCode::NO_CONTENT } else { StatusCode::NOT_MODIFIED })
}

/// `restart`
pub async fn restart_it(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let (signal, grace) = manner(&query)?;
    api.containers().restart(&find(&api, &id)?.id, signal, grace).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `kill`
pub async fn kill(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let signal = match query.text("signal") {
        "" => signal("KILL"),
        text => signal(text),
    };
    let container = find(&api, &id)?;
    if container.phase != Phase::Running {
        let text =
            format!("cannot kill container: {id}: container {} is not running", container.id);
        return Err(Error::new(StatusCode::CONFLICT, text));
    }
    api.containers().kill(&container.id, signal.map_err(Error::invalid)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `pause`
pub async fn pause(State(api): State<Api>, Path(id): Path<String>) -> Result<StatusCode> {
    let container = find(&api, &id)?;
    if container.is_paused {
        let text = format!("Container {} is already paused", container.id);
        return Err(Error::new(StatusCode::CONFLICT, text));
    }
    check_running(&container)?;
    api.engine().pause(&container.id).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `unpause`
pub async fn unpause(State(api): State<Api>, Path(id): Path<String>) -> Result<StatusCode> {
    let container = find(&api, &id)?;
    if !container.is_paused {
        let text = format!("Container {} is not paused", container.id);
        return Err(Error::new(StatusCode::CONFLICT, text));
    }
    api.engine().unpause(&container.id).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn check_running(container: &ContainerState) -> Result<()> {
    if container.phase == Phase::Running {
        return Ok(());
    }
    let text = format!("container {} is not running", container.id);
    Err(Error::new(StatusCode::CONFLICT, text))
}

/// `rename`
pub async fn rename(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let name = checked(query.text("name").trim_start_matches('/'))?;
    if name.is_empty() {
        return Err(Error::invalid("Neither old nor new names may be empty"));
    }
    api.containers().rename(&find(&api, &id)?.id, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `update`: what is not given stays as it is.
pub async fn update(
    State(api): State<Api>,
    Path(id): Path<String>,
    mut body: Fields,
) -> Result<Json<Value>> {
    let container = find(&api, &id)?;
    let policy = body.maybe("RestartPolicy")?;
    let is_named = |policy: &Fields| policy.peek("Name").is_some_and(|name| name != "");
    let policy = policy.filter(is_named).map(restart).transpose()?;
    let before = container.spec().resources.clone();
    let mut limits = resources(&mut body, before.clone())?;
    let warnings = limits::check(&api, &mut limits)?;
    let is_new = serde_json::to_value(&limits).ok() != serde_json::to_value(&before).ok();
    api.containers().update(&container.id, is_new.then_some(limits), policy).await?;
    Ok(Json(json!({ "Warnings": warnings })))
}

/// `resize`
pub async fn resize(State(api): State<Api>, Path(id): Path<String>, query: Query) -> Result<()> {
    let (size, container) = (terminal_size(&query)?, find(&api, &id)?);
    api.engine().resize(&container.id, size).await?;
    let sides = [("height", query.text("h")), ("width", query.text("w"))];
    api.tell_of(&container, "resize", &sides);
    Ok(())
}

/// Height and width of a terminal.
pub fn terminal_size(query: &Query) -> Result<TerminalSize> {
    let side = |name| {
        let text = query.text(name);
        let wanted = || format!("invalid {name} '{text}': want a number of characters");
        text.parse::<u16>().map_err(|_| Error::invalid(wanted()))
    };
    Ok(TerminalSize { rows: side("h")?, columns: side("w")? })
}

/// `DELETE /containers/{id}/{alias}`: a link, whose name begins with that of the container that has it.
pub async fn remove_link(
    State(api): State<Api>,
    Path((id, alias)): Path<(String, String)>,
    query: Query,
) -> Result<StatusCode> {
    if !query.flag("link") {
        return Err(Error::not_found(format!("No such container: {id}/{alias}")));
    }
    api.containers().unlink(&find(&api, &id)?.id, &alias).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /containers/{id}`
pub async fn remove(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    if query.flag("link") {
        return Err(Error::invalid(format!("Cannot remove link {id}: want CONTAINER/NAME")));
    }
    let volumes = if query.flag("v") { RemoveVolumes::Anonymous } else { RemoveVolumes::Keep };
    api.containers().remove(&find(&api, &id)?.id, query.flag("force"), volumes).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /containers/prune`
pub async fn prune(State(api): State<Api>, audit: Audit, query: Query) -> Result<Json<Value>> {
    let filters = query.filters(&["label", "label!", "until"])?;
    let until = filters.until()?.unwrap_or_else(|| nanos_of(std::time::SystemTime::now()));
    let goes = |container: &ContainerState| passes(container, &filters, until);
    let (mut reclaimed, all) = (0, api.engine().list());
    for container in all.iter().filter(|c| c.phase != Phase::Running && goes(c)) {
        // One that is gone meanwhile takes nothing any more.
        reclaimed += api.engine().written(&container.id).await.unwrap_or(0);
    }
    let removed = api.containers().prune(goes).await?;
    let ids: std::collections::HashSet<&String> = removed.iter().collect();
    let names = all.iter().filter(|c| ids.contains(&c.id)).map(|c| c.name.clone());
    audit.set_objects("container", &names.collect::<Vec<_>>());
    let removed = Some(removed).filter(|removed| !removed.is_empty());
    Ok(Json(json!({ "ContainersDeleted": removed, "SpaceReclaimed": reclaimed })))
}

fn passes(container: &ContainerState, filters: &Filters, until: i64) -> bool {
    i64::try_from(container.created_at).is_ok_and(|created| created < until)
        && filters.prune_labels(Some(container.labels()))
}
