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
use swarm_api::time::nanos_of;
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
const BEGINNINGS: &[&str] =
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
        let text =
            format!("since {} is later than until {}", query.text("since"), query.text("until"));
        return Err(Error::invalid(text));
    }
    let (past, news) = api.events().listen();
    // Without a time only what happens from now on is told.
    let past = past.into_iter().filter(move |event| since.is_some_and(|since| event.at >= since));
    // What is past is told also if `until` is.
    let all = stream::iter(past).chain(following(news).take_until(reached(until)));
    // Redaction comes first, so that filters cannot probe the removed parts.
    let is_restricted = api.is_restricted();
    let all = all.filter_map(move |event| {
        future::ready(if is_restricted { redact::event(event) } else { Some(event) })
    });
    let shown = move |event: &Arc<Event>| {
        future::ready(until.is_none_or(|until| event.at <= until) && is_shown(event, &filters))
    };
    let lines = all.filter(shown).map(|event| Bytes::from(format!("{}\n", event.json())));
    Ok(([(CONTENT_TYPE, "application/json")], api.stream(lines)).into_response())
}

/// Events as they come. A client that is too slow loses some and goes on, as with Docker.
fn following(news: Receiver<Arc<Event>>) -> impl Stream<Item = Arc<Event>> + Send {
    stream::unfold(news, |mut news| async move {
        loop {
            match news.recv().await {
                Ok(event) => return Some((event, news)),
                Err(RecvError::Lagged(lost)) => {
                    tracing::info!(lost, "a client that listens to events is too slow");
                }
                Err(RecvError::Closed) => return None,
            }
        }
    })
}

/// Comes to its end at `until`, which may be over already.
fn reached(until: Option<i64>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let Some(until) = until else { return Box::pin(future::pending()) };
    let left = until.saturating_sub(nanos_of(SystemTime::now()));
    let left = Duration::from_nanos(u64::try_from(left).unwrap_or(0));
    Box::pin(tokio::time::sleep(left))
}

/// Whether the event passes all filters. Several values of one filter are alternatives, except labels.
fn is_shown(event: &Event, filters: &Filters) -> bool {
    let any = |key: &str, matches: &dyn Fn(&str) -> bool| {
        let wanted = filters.of(key);
        wanted.is_empty() || wanted.iter().any(|value| matches(value))
    };
    let value = |key: &str| event.attributes.get(key).map_or("", String::as_str);
    let begins = |key: &&str| {
        any(key, &|wanted| event.id.starts_with(wanted) || value("name").starts_with(wanted))
    };
    let image = if event.kind == "image" { value("name") } else { value("image") };
    any("type", &|kind| kind == event.kind)
        && any("scope", &|scope| scope == event.scope.word())
        && any("event", &|action| is_action(&event.action, action))
        && BEGINNINGS.iter().all(begins)
        && any("image", &|wanted| [event.id.as_str(), image, untagged(image)].contains(&wanted))
        && filters.of("label").iter().all(|label| match label.split_once('=') {
            Some((key, wanted)) => event.attributes.get(key).is_some_and(|value| value == wanted),
            None => event.attributes.contains_key(label),
        })
}

/// `health_status` stands for all that health checks say.
fn is_action(action: &str, wanted: &str) -> bool {
    let kind = action.split_once(':').map_or(action, |(kind, _)| kind);
    action == wanted || kind == wanted
}

/// The name of an image without its tag or digest.
pub fn untagged(image: &str) -> &str {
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
    fn an_event_is_shown_if_it_passes_all_filters() {
        let event = Event::new("container", "health_status: healthy", "c1a2", Scope::Local, 0)
            .with("name", "web.1")
            .with("image", "hub:5000/busybox:1.36")
            .with("tier", "front");
        let shown = |filters: &str| is_shown(&event, &Filters::parse(filters).unwrap());
        for passes in [
            "{}",
            r#"{"type":["image","container"],"scope":["local"]}"#,
            r#"{"container":["web"],"event":["health_status"]}"#,
            r#"{"container":["c1"],"label":["tier=front","name"]}"#,
            r#"{"image":["hub:5000/busybox"]}"#,
        ] {
            assert!(shown(passes), "{passes}");
        }
        for hidden in [
            r#"{"type":["service"]}"#,
            r#"{"container":["db"]}"#,
            r#"{"label":["tier=front","zone"]}"#,
            r#"{"event":["die"]}"#,
            r#"{"image":["busybox"]}"#,
        ] {
            assert!(!shown(hidden), "{hidden}");
        }
    }
}
