//! `/events`: streams past and live events between `since` and `until` as JSON objects.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt, future, stream};
use swarm_api::time::unix_nanos;
use swarm_docker_types::event::cluster::KINDS;
use swarm_reference::strip_tag;
use swarm_spec::filter::FilterSet;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::events::{Event, recorded};
use crate::list::json_line;
use crate::query::Query;
use crate::redact;
use crate::version::{DOCKER_29, Version};

/// Formats of the stream. They differ only in that of RFC 7464, which starts each event with
/// [`RECORD_SEPARATOR`].
const NDJSON: &str = "application/x-ndjson";
const JSON_LINES: &str = "application/jsonl";
const JSON_SEQUENCE: &str = "application/json-seq";
const RECORD_SEPARATOR: &[u8] = b"\x1e";

/// Event filters that Docker supports. Most are object types and match the object's ID or name.
const FILTERS: &[&str] = &[
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "type",
    "volume",
];
/// Filters that match a prefix of the object's ID or name, regardless of the object's type.
const PREFIX_FILTERS: &[&str] =
    &["config", "container", "daemon", "network", "node", "plugin", "secret", "service", "volume"];

/// `GET /events`
pub async fn events(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    headers: HeaderMap,
    query: Query,
) -> Result<Response> {
    let filters = query.filters(FILTERS)?;
    let since = query.time("since")?;
    let until = query.time("until")?;
    if let (Some(since), Some(until)) = (since, until)
        && since > until
    {
        let message = format!(
            "`since` time ({}) cannot be after `until` time ({})",
            query.get("since"),
            query.get("until")
        );
        return Err(Error::invalid(message));
    }

    let (mut past, receiver) = api.events().subscribe();
    let mut complete_since = api.events().complete_since();
    let recorded_until = api.events().cluster_complete_since();
    if let Some(since) = since
        && since < recorded_until
    {
        let end = until.map_or(recorded_until, |until| until.min(recorded_until));
        if let Some(recorded_since) = recorded::merge(api.client(), &mut past, since, end).await
            && selects_only_recorded(&filters)
        {
            complete_since = complete_since.min(recorded_since);
        }
    }

    match (since, until) {
        (Some(since), _) => past.retain(|event| event.time_nano >= since),
        (None, Some(_)) => {}
        // Without a time range, only new events are sent.
        (None, None) => past.clear(),
    }
    // Past events are sent even if `until` has already passed.
    let events = stream::iter(past).chain(live_events(receiver).take_until(wait_until(until)));

    // Redact before filtering, so that filters cannot probe the removed parts.
    let is_restricted = api.is_restricted();
    let events = events.filter_map(move |event| {
        future::ready(if is_restricted { redact::event(event) } else { Some(event) })
    });
    let events = events.filter(move |event| {
        let is_in_range = until.is_none_or(|until| event.time_nano <= until);
        future::ready(is_in_range && matches_filters(event, &filters))
    });

    let content_type = negotiate_content_type(version, &headers);
    let lines = events.map(move |event| {
        let mut message = event.to_message();
        if version >= DOCKER_29 {
            message.status.clear();
            message.id.clear();
            message.from.clear();
        }

        let line = json_line(&message, "\n");
        if content_type == JSON_SEQUENCE {
            [RECORD_SEPARATOR, &line[..]].concat().into()
        } else {
            line
        }
    });
    let history = [(swarm_docker_types::event::COMPLETE_SINCE_HEADER, complete_since.to_string())];
    Ok(([(CONTENT_TYPE, content_type)], history, api.stream_body(lines)).into_response())
}

/// Returns whether the history of the managers has all types of events that the filters select.
/// Networks have local events too.
fn selects_only_recorded(filters: &FilterSet) -> bool {
    let kinds = filters.values("type");
    !kinds.is_empty()
        && kinds.iter().all(|kind| kind != "network" && KINDS.contains(&kind.as_str()))
}

/// Returns the first known format in the `Accept` header, or the default of the version.
fn negotiate_content_type(version: Version, headers: &HeaderMap) -> &'static str {
    let values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    for accepted in values.flat_map(|value| value.split([',', ';'])) {
        match accepted.trim() {
            JSON_SEQUENCE => return JSON_SEQUENCE,
            JSON_LINES => return JSON_LINES,
            NDJSON => return NDJSON,
            _ => {}
        }
    }

    if version < DOCKER_29 { "application/json" } else { JSON_LINES }
}

/// Streams live events. As in Docker, a slow client misses events but remains connected.
fn live_events(receiver: Receiver<Arc<Event>>) -> impl Stream<Item = Arc<Event>> + Send {
    stream::unfold(receiver, |mut receiver| async move {
        loop {
            match receiver.recv().await {
                Ok(event) => return Some((event, receiver)),
                Err(RecvError::Lagged(dropped)) => {
                    tracing::info!(dropped, "dropped events for slow client");
                }
                Err(RecvError::Closed) => return None,
            }
        }
    })
}

/// Returns a future that completes at `until`, which may be in the past.
fn wait_until(until: Option<i64>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let Some(until) = until else { return Box::pin(future::pending()) };
    let remaining = until.saturating_sub(unix_nanos(SystemTime::now()));
    let remaining = Duration::from_nanos(u64::try_from(remaining).unwrap_or(0));
    Box::pin(tokio::time::sleep(remaining))
}

/// Returns whether the event matches all filters. Multiple values for a filter are ORed, except for
/// labels.
fn matches_filters(event: &Event, filters: &FilterSet) -> bool {
    let name = attribute(event, "name");
    let image = if event.kind == "image" { name } else { attribute(event, "image") };

    for key in PREFIX_FILTERS {
        if !filters
            .match_any(key, |prefix| event.id.starts_with(prefix) || name.starts_with(prefix))
        {
            return false;
        }
    }

    filters.match_any("type", |kind| kind == event.kind)
        && filters.match_any("scope", |scope| scope == event.scope.as_str())
        && filters.match_any("event", |action| matches_action(&event.action, action))
        && filters.match_any("image", |expected| {
            [event.id.as_str(), image, strip_tag(image)].contains(&expected)
        })
        && filters.values("label").iter().all(|label| matches_label(event, label))
}

fn attribute<'e>(event: &'e Event, key: &str) -> &'e str {
    event.attributes.get(key).map_or("", String::as_str)
}

/// Matches `KEY` or `KEY=VALUE` against all attributes, which include the object's labels.
fn matches_label(event: &Event, label: &str) -> bool {
    match label.split_once('=') {
        Some((key, expected)) => event.attributes.get(key).is_some_and(|value| value == expected),
        None => event.attributes.contains_key(label),
    }
}

/// Matches an action in full or up to its colon, so `health_status` matches every health check
/// result.
fn matches_action(action: &str, expected: &str) -> bool {
    let kind = action.split_once(':').map_or(action, |(kind, _)| kind);
    action == expected || kind == expected
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::Scope;

    #[test]
    fn event_must_match_all_filters() {
        let event = Event::new("container", "health_status: healthy", "c1a2", Scope::Local, 0)
            .with("name", "web.1")
            .with("image", "hub:5000/busybox:1.36")
            .with("tier", "front");
        let matches = |filters: &str| {
            matches_filters(&event, &FilterSet::from_json(filters, FILTERS).unwrap())
        };
        for matching in [
            "{}",
            r#"{"type":["image","container"],"scope":["local"]}"#,
            r#"{"container":["web"],"event":["health_status"]}"#,
            r#"{"container":["c1"],"label":["tier=front","name"]}"#,
            r#"{"image":["hub:5000/busybox"]}"#,
        ] {
            assert!(matches(matching), "{matching}");
        }
        for hidden in [
            r#"{"type":["service"]}"#,
            r#"{"container":["db"]}"#,
            r#"{"label":["tier=front","zone"]}"#,
            r#"{"event":["die"]}"#,
            r#"{"image":["busybox"]}"#,
        ] {
            assert!(!matches(hidden), "{hidden}");
        }
    }
}
