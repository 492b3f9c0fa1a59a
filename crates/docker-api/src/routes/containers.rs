//! `/containers`: those of this node, its users' and its tasks'.

mod archive;
mod attach;
mod attached;
mod create;
mod endpoint;
mod host_config;
mod life;
mod limits;
mod port_filter;
mod port_forward;
mod shown;
mod size;
mod usage;
mod wait;

use std::cell::LazyCell;
use std::time::SystemTime;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{Json, Response};
use axum::routing::{delete, get, post};
use axum::{Extension, Router};
use futures::{StreamExt, future};
use serde_json::{Value, json};
use swarm_api::time::{nanos_of, to_nanos};
use swarm_docker_json::time::{parse, rfc3339};
use swarm_engine::{ContainerState, EngineError, LogLine, LogOptions, LogStream, Phase};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::list;
use crate::logs::{Form, Wanted};
use crate::query::{Filters, Patterns, Query, TRUTH, is_true};
use crate::redact;
use crate::routes::events::untagged;
use crate::version::Version;

use attached::Attached;
pub use create::network;
pub use endpoint::mac;
pub use life::terminal_size;
use port_filter::PortFilter;
use shown::Summary;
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

/// States of containers that are listed if nobody asks for all.
const IN_USE: &[&str] = &["paused", "restarting", "running"];

/// What some of them may ask for.
const KNOWN: &[(&str, &[&str])] = &[
    ("health", &["none", "starting", "healthy", "unhealthy"]),
    ("is-task", TRUTH),
    ("status", &["created", "running", "paused", "restarting", "removing", "exited", "dead"]),
];

/// The calls of this module.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/containers/json", get(list))
        .route("/containers/create", post(create::create))
        .route("/containers/prune", post(life::prune))
        .route("/containers/{id}", delete(life::remove))
        .route("/containers/{id}/{alias}", delete(life::remove_link))
        .route("/containers/{id}/json", get(inspect))
        .route(
            "/containers/{id}/archive",
            get(archive::read).head(archive::look).put(archive::write),
        )
        .route("/containers/{id}/attach", post(attach::attach))
        .route("/containers/{id}/changes", get(archive::changes))
        .route("/containers/{id}/export", get(archive::export))
        .route("/containers/{id}/kill", post(life::kill))
        .route("/containers/{id}/logs", get(logs))
        .route("/containers/{id}/pause", post(life::pause))
        .route("/containers/{id}/port-forward", post(port_forward::connect))
        .route("/containers/{id}/rename", post(life::rename))
        .route("/containers/{id}/resize", post(life::resize))
        .route("/containers/{id}/restart", post(life::restart_it))
        .route("/containers/{id}/start", post(life::start))
        .route("/containers/{id}/stats", get(usage::stats))
        .route("/containers/{id}/stop", post(life::stop))
        .route("/containers/{id}/top", get(usage::top))
        .route("/containers/{id}/unpause", post(life::unpause))
        .route("/containers/{id}/update", post(life::update))
        .route("/containers/{id}/wait", post(wait::wait))
}

/// All containers of this node, in short and with their sizes.
pub async fn all(api: &Api) -> Vec<Value> {
    let containers = api.visible_containers();
    let attached = Attached::of(api, &containers).await;
    let sizes = Sizes::of(api, &containers).await;
    let now = nanos_of(SystemTime::now());
    let one = |c| json!(Summary::of(api, c, &attached, sizes.get(c), now));
    containers.iter().map(one).collect()
}

/// The container that `reference` names.
pub fn find(api: &Api, reference: &str) -> Result<ContainerState> {
    // Docker shows names with a slash before them, and takes them so.
    match api.engine().inspect(reference.trim_start_matches('/')) {
        Ok(container) if api.can_see(&container) => Ok(container),
        Ok(_) | Err(EngineError::NotFound(_)) => {
            Err(Error::not_found(format!("No such container: {reference}")))
        }
        Err(error) => Err(error.into()),
    }
}

async fn list(State(api): State<Api>, query: Query) -> Result<Response> {
    let filters = query.filters(FILTERS)?;
    filters.check(KNOWN)?;
    if let Some(code) = filters.of("exited").iter().find(|code| code.parse::<i32>().is_err()) {
        return Err(Error::invalid(format!("invalid filter 'exited={code}': want an exit code")));
    }
    let limit = match query.text("limit") {
        "" => None,
        text => {
            let wrong = |_| Error::invalid(format!("invalid limit '{text}': want a whole number"));
            // As with Docker, none is none, and so is less than that.
            usize::try_from(text.parse::<i64>().map_err(wrong)?).ok().filter(|limit| *limit > 0)
        }
    };
    // As Docker has it: asking for ended ones in any way shows them.
    let with_ended = query.flag("all")
        || limit.is_some()
        || ["status", "exited", "before", "since"].iter().any(|key| !filters.of(key).is_empty());
    let mut containers = api.visible_containers();
    let times = Times::of(&api, &filters)?;
    let published = PortFilter::read("publish", filters.limited("publish")?)?;
    let exposed = PortFilter::read("expose", filters.limited("expose")?)?;
    let any_port = published.is_empty() && exposed.is_empty();
    let attached = Attached::of(&api, &containers).await;
    let names = filters.patterns("name")?;
    containers.reverse();
    containers.retain(|container| {
        (with_ended || IN_USE.contains(&attached.state(container)))
            && times.pass(container)
            && passes(container, &filters, &names, &attached)
            && (any_port || attached.has_port(container, &published, &exposed))
    });
    containers.truncate(limit.unwrap_or(usize::MAX));
    let now = nanos_of(SystemTime::now());
    let measured = if query.flag("size") { &containers[..] } else { &[] };
    let sizes = Sizes::of(&api, measured).await;
    Ok(list::of(containers, move |container, text| {
        let size = sizes.get(&container);
        list::write(text, &Summary::of(&api, &container, &attached, size, now));
    }))
}

/// When the containers were made that `before` and `since` name. A client that knows containers of other nodes says the time.
struct Times {
    before: Option<u64>,
    since: Option<u64>,
}

impl Times {
    fn of(api: &Api, filters: &Filters) -> Result<Self> {
        let made = |key| match filters.of(key) {
            [] => Ok(None),
            [reference, ..] => match parse(reference) {
                Some(time) => Ok(Some(u64::try_from(to_nanos(&time)).unwrap_or(0))),
                None => find(api, reference).map(|container| Some(container.created_at)),
            },
        };
        Ok(Times { before: made("before")?, since: made("since")? })
    }

    fn pass(&self, container: &ContainerState) -> bool {
        self.before.is_none_or(|time| container.created_at < time)
            && self.since.is_none_or(|time| container.created_at > time)
    }
}

/// Names and ids match by any part of them, as with Docker.
fn passes(
    container: &ContainerState,
    filters: &Filters,
    names: &Patterns<'_>,
    attached: &Attached,
) -> bool {
    let any = |key: &str, test: &dyn Fn(&str) -> bool| {
        let wanted = filters.of(key);
        wanted.is_empty() || wanted.iter().any(|value| test(value))
    };
    let code = match &container.phase {
        Phase::Exited(status) => Some(status.code.to_string()),
        Phase::Created | Phase::Running => None,
    };
    let label = |wanted: &String| match wanted.split_once('=') {
        Some((key, value)) => container.labels().get(key).is_some_and(|found| found == value),
        None => container.labels().contains_key(wanted),
    };
    let image = &container.spec().image;
    let is_image = |name: &str| {
        let tagged = image.split_once('@').map_or(image.as_str(), |(name, _)| name);
        let id = container.image_id.trim_start_matches("sha256:");
        [image.as_str(), tagged, untagged(image)].contains(&name)
            || name.len() >= 12 && id.starts_with(name.trim_start_matches("sha256:"))
    };
    let mounts = LazyCell::new(|| shown::mounts(container));
    let networks = LazyCell::new(|| attached.network_names(container));
    filters.of("label").iter().all(label)
        && any("id", &|id| container.id.starts_with(id))
        // Docker's names begin with a slash, which a pattern may have or not.
        && (names.matches(&container.name)
            || names.matches(&format!("/{}", container.name)))
        && any("status", &|status| status == attached.state(container))
        && any("exited", &|wanted| code.as_deref() == Some(wanted))
        && any("health", &|health| health == shown::health(container.health))
        && any("ancestor", &is_image)
        && any("is-task", &|wanted| is_true(wanted) == attached::is_task(container))
        // The only one that Linux has.
        && any("isolation", &|wanted| wanted.eq_ignore_ascii_case("default"))
        && any("network", &|network| networks.iter().any(|name| name == network))
        && any("volume", &|wanted| mounts.iter().any(|mount| mount.is(wanted)))
}

async fn inspect(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Json<Value>> {
    let container = find(&api, &id)?;
    let image = api.engine().images().get(&container.image_id).await.ok();
    let one = std::slice::from_ref(&container);
    let attached = Attached::of(&api, one).await;
    let sizes = Sizes::of(&api, if query.flag("size") { one } else { &[] }).await;
    let mut response = shown::inspected(&container, image.as_ref(), &attached);
    if !api.can_see_details(&container) {
        redact::container(&mut response);
    }
    Ok(Json(sizes.add(&container, response)))
}

async fn logs(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    let wanted = Wanted::read(&query)?;
    let container = find(&api, &id)?;
    api.check_details(&container)?;
    if container.spec().log.max_size == 0 {
        let text = "configured logging driver does not support reading";
        return Err(Error::new(StatusCode::NOT_IMPLEMENTED, text));
    }
    let options = LogOptions {
        follow: wanted.follow,
        tail: u64::try_from(wanted.tail).ok(),
        since: wanted.since.and_then(|since| u64::try_from(since).ok()),
        stdout: wanted.stdout,
        stderr: wanted.stderr,
    };
    let form = Form::new(container.spec().tty, version);
    let until = wanted.until.and_then(|until| u64::try_from(until).ok()).unwrap_or(u64::MAX);
    let lines = api.engine().logs(&container.id, options)?.take_until(wanted.over());
    let wanted_lines = lines
        .take_while(move |line| future::ready(line.as_ref().map_or(true, |l| l.time <= until)))
        .map(move |line| {
            let mut out = Vec::new();
            match line {
                Ok(line) => put(form, &wanted, &line, &mut out),
                Err(error) => form.put_error(&mut out, &error.to_string()),
            }
            Bytes::from(out)
        });
    Ok(form.answer(wanted_lines))
}

fn put(form: Form, wanted: &Wanted, line: &LogLine, out: &mut Vec<u8>) {
    let stream = if line.stream == LogStream::Stderr { 2 } else { 1 };
    let time = i64::try_from(line.time).unwrap_or(i64::MAX);
    let time = match wanted.timestamps {
        true => rfc3339(Some(&swarm_api::time::from_nanos(time))) + " ",
        false => String::new(),
    };
    let end: &[u8] = if line.partial { b"" } else { b"\n" };
    form.put(out, stream, &[time.as_bytes(), &line.data, end]);
}
