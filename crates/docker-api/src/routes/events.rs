//! `/events`: what happened since a time, and what happens until another, as a stream of JSON objects.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::{Stream, StreamExt, future, stream};
use swarm_api::time::unix_nanos;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::query::{Filters, Query};
use crate::redact;

/// Filters that Docker has for events. Most are kinds of objects, and match their ids and names.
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
/// Those that match the beginning of an object's id or name, whatever its kind is.
const PREFIX_FILTERS: &[&str] =
    &["config", "container", "daemon", "network", "node", "plugin", "secret", "service", "volume"];

/// The calls of this module.
pub fn routes() -> Router<Api> {
    Router::new().route("/events", get(events))
}

async fn events(State(api): State<Api>, query: Query) -> Result<Response> {
    let filters = query.filters(FILTERS)?;
    let (since, until) = (query.time("since")?, query.time("until")?);
    if let (Some(since), Some(until)) = (since, until)
        && since > until
    {
        let message =
            format!("since {} is later than until {}", query.get("since"), query.get("until"));
        return Err(Error::invalid(message));
    }
    let (past, receiver) = api.events().subscribe();
    // Without a time only what happens from now on is told.
    let past =
        past.into_iter().filter(move |event| since.is_some_and(|since| event.time_nano >= since));
    // What is past is told also if `until` is.
    let events = stream::iter(past).chain(live_events(receiver).take_until(wait_until(until)));
    // Redaction comes first, so that filters cannot probe the removed parts.
    let is_restricted = api.is_restricted();
    let events = events.filter_map(move |event| {
        future::ready(if is_restricted { redact::event(event) } else { Some(event) })
    });
    let should_send = move |event: &Arc<Event>| {
        future::ready(
            until.is_none_or(|until| event.time_nano <= until) && matches_filters(event, &filters),
        )
    };
    let lines =
        events.filter(should_send).map(|event| Bytes::from(format!("{}\n", event.to_json())));
    Ok(([(CONTENT_TYPE, "application/json")], api.stream(lines)).into_response())
}

/// Events as they come. A client that is too slow loses some and goes on, as with Docker.
fn live_events(receiver: Receiver<Arc<Event>>) -> impl Stream<Item = Arc<Event>> + Send {
    stream::unfold(receiver, |mut receiver| async move {
        loop {
            match receiver.recv().await {
                Ok(event) => return Some((event, receiver)),
                Err(RecvError::Lagged(dropped)) => {
                    tracing::info!(dropped, "a client that listens to events is too slow");
                }
                Err(RecvError::Closed) => return None,
            }
        }
    })
}

/// Comes to its end at `until`, which may be over already.
fn wait_until(until: Option<i64>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let Some(until) = until else { return Box::pin(future::pending()) };
    let remaining = until.saturating_sub(unix_nanos(SystemTime::now()));
    let remaining = Duration::from_nanos(u64::try_from(remaining).unwrap_or(0));
    Box::pin(tokio::time::sleep(remaining))
}

/// Whether the event passes all filters. Several values of one filter are alternatives, except labels.
fn matches_filters(event: &Event, filters: &Filters) -> bool {
    let any = |key: &str, matches: &dyn Fn(&str) -> bool| {
        let values = filters.values(key);
        values.is_empty() || values.iter().any(|value| matches(value))
    };
    let value = |key: &str| event.attributes.get(key).map_or("", String::as_str);
    let matches_prefix = |key: &&str| {
        any(key, &|expected| event.id.starts_with(expected) || value("name").starts_with(expected))
    };
    let image = if event.kind == "image" { value("name") } else { value("image") };
    any("type", &|kind| kind == event.kind)
        && any("scope", &|scope| scope == event.scope.as_str())
        && any("event", &|action| matches_action(&event.action, action))
        && PREFIX_FILTERS.iter().all(matches_prefix)
        && any("image", &|expected| {
            [event.id.as_str(), image, strip_tag(image)].contains(&expected)
        })
        && filters.values("label").iter().all(|label| match label.split_once('=') {
            Some((key, expected)) => {
                event.attributes.get(key).is_some_and(|value| value == expected)
            }
            None => event.attributes.contains_key(label),
        })
}

/// `health_status` stands for all that health checks say.
fn matches_action(action: &str, expected: &str) -> bool {
    let kind = action.split_once(':').map_or(action, |(kind, _)| kind);
    action == expected || kind == expected
}

/// The name of an image without its tag or digest.
pub fn strip_tag(image: &str) -> &str {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    match name.rsplit_once(':') {
        // What follows the colon of a port has a slash.
        Some((name, tag)) if !tag.contains('/') => name,
        _ => name,
    }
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
        let matches = |filters: &str| matches_filters(&event, &Filters::parse(filters).unwrap());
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
