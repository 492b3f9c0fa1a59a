//! `/containers`: standalone and task containers on this node.

pub mod archive;
mod archive_input;
pub mod attach;
mod config;
mod container_images;
pub mod create;
mod endpoint;
mod host_config;
mod inspect;
pub mod lifecycle;
mod limits;
mod links;
mod mounts;
mod network_details;
mod network_settings;
mod port_filter;
pub mod port_forward;
mod size;
pub mod stats;
mod task_host_config;
pub mod wait;

use std::cell::LazyCell;
use std::time::SystemTime;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use futures::{StreamExt, future};
use swarm_api::time::{to_nanos, unix_nanos};
use swarm_docker_types::container::{ContainerSummary, MountPoint};
use swarm_docker_types::time::{parse, rfc3339};
use swarm_engine::{ContainerState, EngineError, LogLine, LogOptions, LogStream, Phase};
use swarm_spec::filter::{BOOL_VALUES, FilterSet, Patterns, is_true};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::list;
use crate::logs::{LogFormat, LogQuery, details_prefix};
use crate::query::Query;
use crate::redact;
use crate::route::Path;
use crate::version::Version;

use container_images::{AncestorFilter, MovedTags};
pub use create::resolve_network;
pub use endpoint::mac_from_ip;
pub use lifecycle::terminal_size;
use network_settings::NetworkState;
use port_filter::PortFilter;
use size::Sizes;

const FILTERS: &[&str] = &[
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
];

/// First API version that lists annotations.
const LISTS_ANNOTATIONS: Version = Version::new(1, 46);

/// Container states that are listed unless `all` is set.
const ACTIVE_STATES: &[&str] = &["paused", "restarting", "running"];

/// Valid values for filters that accept a fixed set.
const FILTER_VALUES: &[(&str, &[&str])] = &[
    ("health", &["none", "starting", "healthy", "unhealthy"]),
    ("is-task", BOOL_VALUES),
    ("status", &["created", "running", "paused", "restarting", "removing", "exited", "dead"]),
];

/// Returns summaries of all containers on this node, including their sizes.
pub async fn list_with_sizes(api: &Api) -> Vec<ContainerSummary> {
    let containers = api.visible_containers();
    let net_state = NetworkState::collect(api, &containers).await;
    let sizes = Sizes::measure(api, &containers).await;
    let now = unix_nanos(SystemTime::now());
    let summarize = |c| inspect::summary(api, c, &net_state, sizes.get(c), now);
    containers.iter().map(summarize).collect()
}

/// Looks up a container by name or ID.
pub fn find(api: &Api, reference: &str) -> Result<ContainerState> {
    // Docker displays and accepts names with a leading slash.
    let name = reference.trim_start_matches('/');
    match links::find_target(api, name).map_or_else(|| api.engine().inspect(name), Ok) {
        Ok(container) if api.can_see(&container) => Ok(container),
        Ok(_) | Err(EngineError::NotFound(_)) => {
            Err(Error::not_found(format!("No such container: {reference}")))
        }
        Err(error) => Err(error.into()),
    }
}

/// `GET /containers/json`
pub async fn list(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    query: Query,
) -> Result<Response> {
    let filters = query.filters(FILTERS)?;
    filters.validate(FILTER_VALUES)?;
    if let Some(code) = filters.values("exited").iter().find(|code| code.parse::<i32>().is_err()) {
        return Err(Error::invalid(format!(
            "invalid filter 'exited={code}': expected an exit code"
        )));
    }
    let limit = match query.get("limit") {
        "" => None,
        text => {
            let invalid =
                |_| Error::invalid(format!("invalid limit '{text}': expected an integer"));
            // As in Docker, zero or a negative value means no limit.
            usize::try_from(text.parse::<i64>().map_err(invalid)?).ok().filter(|limit| *limit > 0)
        }
    };
    // As in Docker, only a limit and the `status` filter imply `all`.
    let include_stopped =
        query.flag("all") || limit.is_some() || !filters.values("status").is_empty();
    let mut containers = api.visible_containers();
    let time_filter = TimeFilter::from_filters(&api, &filters)?;
    let published = PortFilter::parse("publish", filters.checked_patterns("publish")?)?;
    let exposed = PortFilter::parse("expose", filters.checked_patterns("expose")?)?;
    let has_no_port_filter = published.is_empty() && exposed.is_empty();
    let net_state = NetworkState::collect(&api, &containers).await;
    let name_patterns = filters.patterns("name")?;
    let ancestors =
        AncestorFilter::resolve(&api, filters.checked_patterns("ancestor")?, &containers).await;
    containers.reverse();
    containers.retain(|container| {
        (include_stopped || ACTIVE_STATES.contains(&net_state.container_state(container)))
            && time_filter.matches(container)
            && ancestors.matches(container)
            && matches_filters(container, &filters, &name_patterns, &net_state)
            && (has_no_port_filter
                || net_state.matches_port_filters(container, &published, &exposed))
    });
    containers.truncate(limit.unwrap_or(usize::MAX));
    let now = unix_nanos(SystemTime::now());
    let measured = if query.flag("size") { &containers[..] } else { &[] };
    let sizes = Sizes::measure(&api, measured).await;
    let moved_tags = MovedTags::find(&api, &containers).await;
    Ok(list::response(containers, move |container, buffer| {
        let size = sizes.get(&container);
        let mut summary = inspect::summary(&api, &container, &net_state, size, now);
        if moved_tags.contains(&container) {
            summary.image.clone_from(&container.image_id);
        }
        if version < LISTS_ANNOTATIONS {
            summary.host_config.annotations.clear();
        }
        list::write_json(buffer, &summary);
    }))
}

/// Creation times from the `before` and `since` filters. A filter value is either a local container or a timestamp,
/// which lets clients compare against a container on another node.
struct TimeFilter {
    before: Option<u64>,
    since: Option<u64>,
}

impl TimeFilter {
    fn from_filters(api: &Api, filters: &FilterSet) -> Result<Self> {
        let created_at = |key| match filters.values(key) {
            [] => Ok(None),
            [reference, ..] => match parse(reference) {
                Some(time) => Ok(Some(u64::try_from(to_nanos(&time)).unwrap_or(0))),
                None => find(api, reference).map(|container| Some(container.created_at)),
            },
        };
        Ok(TimeFilter { before: created_at("before")?, since: created_at("since")? })
    }

    fn matches(&self, container: &ContainerState) -> bool {
        self.before.is_none_or(|time| container.created_at < time)
            && self.since.is_none_or(|time| container.created_at > time)
    }
}

/// Returns whether the container matches the filters. Partial names and IDs match, as in Docker.
fn matches_filters(
    container: &ContainerState,
    filters: &FilterSet,
    name_patterns: &Patterns<'_>,
    net_state: &NetworkState,
) -> bool {
    let match_any = |key: &str, predicate: &dyn Fn(&str) -> bool| {
        let values = filters.values(key);
        values.is_empty() || values.iter().any(|value| predicate(value))
    };
    let exit_code = match &container.phase {
        Phase::Exited(status) => Some(status.code.to_string()),
        Phase::Created | Phase::Running => None,
    };
    let matches_label = |filter: &String| match filter.split_once('=') {
        Some((key, value)) => container.labels().get(key).is_some_and(|actual| actual == value),
        None => container.labels().contains_key(filter),
    };
    let mounts = LazyCell::new(|| mounts::mount_points(container));
    let is_mount = |mount: &MountPoint, text: &str| {
        let origin = if mount.name.is_empty() { &mount.source } else { &mount.name };
        origin == text || mount.destination == text
    };
    let networks = LazyCell::new(|| net_state.networks(container).into_settings());
    let matches_network = |filter: &str| {
        networks.contains_key(filter)
            || networks.values().any(|endpoint| endpoint.network_id.starts_with(filter))
    };
    filters.values("label").iter().all(matches_label)
        && match_any("id", &|id| container.id.starts_with(id))
        // Docker names start with a slash, which is optional in a pattern.
        && (name_patterns.matches(&container.name)
            || name_patterns.matches(&format!("/{}", container.name)))
        && match_any("status", &|status| status == net_state.container_state(container))
        && match_any("exited", &|filter| exit_code.as_deref() == Some(filter))
        && match_any("health", &|name| name == inspect::health_name(container.reported_health()))
        && match_any("is-task", &|filter| is_true(filter) == network_settings::is_task(container))
        // Linux supports only the default isolation.
        && match_any("isolation", &|filter| filter.eq_ignore_ascii_case("default"))
        && match_any("network", &matches_network)
        && match_any("volume", &|filter| mounts.iter().any(|mount| is_mount(mount, filter)))
}

/// `GET /containers/{id}/json`
pub async fn inspect(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    api.engine().wait_for_pending_start(&id).await;
    let container = find(&api, &id)?;
    let image = api.engine().images().get(&container.image_id).await.ok();
    let containers = std::slice::from_ref(&container);
    let net_state = NetworkState::collect(&api, containers).await;
    let sizes = Sizes::measure(&api, if query.flag("size") { containers } else { &[] }).await;
    // The response can list 65,535 ports per protocol, so keep its construction off the async runtime.
    let respond = move || {
        let mut response = inspect::inspect_response(&container, image.as_ref(), &net_state);
        network_details::add(&api, &container, version, &mut response);
        // The ID of an instance is sufficient to start it, and it may be an admin's privileged command.
        if !api.is_restricted() {
            response.exec_ids = swarm_docker_types::non_empty(api.execs().active_ids(&container));
        }
        if !api.can_see_details(&container) {
            redact::container_inspect(&mut response);
        } else if api.is_restricted() {
            redact::task_inspect(&mut response);
        }
        if let Some(size) = sizes.get(&container) {
            (response.size_rw, response.size_root_fs) =
                (Some(size.writable_layer), Some(size.total()));
        }
        Json(response).into_response()
    };
    let response = tokio::task::spawn_blocking(respond).await;
    response.map_err(|error| Error::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

/// `GET /containers/{id}/logs`
pub async fn logs(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    let params = LogQuery::parse(&query)?;
    let container = find(&api, &id)?;
    api.ensure_can_see_details(&container)?;
    if container.spec().log.max_size == 0 {
        let message = "configured logging driver does not support reading";
        return Err(Error::new(StatusCode::NOT_IMPLEMENTED, message));
    }
    let options = LogOptions {
        // As in Docker, the request does not wait for a container that has no process yet.
        follow: params.follow && (container.phase != Phase::Created || container.pid.is_some()),
        tail: u64::try_from(params.tail).ok(),
        since: params.since.and_then(|since| u64::try_from(since).ok()),
        stdout: params.stdout,
        stderr: params.stderr,
    };
    let format = LogFormat::new(container.spec().tty, version);
    let until = params.until.and_then(|until| u64::try_from(until).ok()).unwrap_or(u64::MAX);
    let lines = api.engine().logs(&container.id, options)?.take_until(params.deadline());
    let details = params.details.then(|| details_prefix(&container.spec().log_config.attributes));
    let details = details.unwrap_or_default();
    let frames = lines
        .take_while(move |line| future::ready(line.as_ref().map_or(true, |l| l.time <= until)))
        .map(move |line| {
            let mut out = Vec::new();
            match line {
                Ok(line) => write_log_line(format, &params, &details, &line, &mut out),
                Err(error) => format.write_error(&mut out, &error.to_string()),
            }
            Bytes::from(out)
        });
    Ok(format.response(frames))
}

fn write_log_line(
    format: LogFormat,
    params: &LogQuery,
    details: &str,
    line: &LogLine,
    out: &mut Vec<u8>,
) {
    let stream = if line.stream == LogStream::Stderr { 2 } else { 1 };
    let time = i64::try_from(line.time).unwrap_or(i64::MAX);
    let time = match params.timestamps {
        true => rfc3339(Some(&swarm_api::time::from_nanos(time))) + " ",
        false => String::new(),
    };
    let end: &[u8] = if line.partial { b"" } else { b"\n" };
    format.write_frame(out, stream, &[time.as_bytes(), details.as_bytes(), &line.data, end]);
}
