//! Cluster events that precede those in this node's memory. They are read from the history of the
//! managers, so a worker has none.

use std::sync::Arc;
use std::time::Duration;

use swarm_api::time::{from_nanos, to_nanos};
use swarm_client::Client;
use swarm_docker_types::event::cluster::KINDS;
use swarm_rpc::{HistoryEvent, HistoryRange, ListEventsRequest};
use tokio::time::timeout;

use super::{Event, Scope};

/// Without a leader, the events of the node must still be served.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Adds the recorded events from `since` to `until` to `past`. Returns the time from which they are
/// complete, or `None` if the history is unavailable. Times are Unix times in nanoseconds.
pub async fn merge(
    client: &Client,
    past: &mut Vec<Arc<Event>>,
    since: i64,
    until: i64,
) -> Option<i64> {
    let range =
        HistoryRange { since: Some(from_nanos(since)), until: Some(from_nanos(until)), limit: 0 };
    let mut history = client.history();
    let response = history.list_events(ListEventsRequest { range: Some(range) });
    let response = timeout(TIMEOUT, response).await.ok()?.ok()?.into_inner();

    prepend(past, response.events);
    response.complete_since.as_ref().map(to_nanos)
}

/// Inserts the `recorded` events, which are ordered newest first, and removes their duplicates.
fn prepend(past: &mut Vec<Arc<Event>>, recorded: Vec<HistoryEvent>) {
    let mut events: Vec<_> = recorded.into_iter().rev().filter_map(convert).collect();

    // A node that starts replays recent changes, and gives the removals the current time.
    past.retain(|event| {
        !events.iter().any(|recorded| {
            recorded.id == event.id
                && recorded.action == event.action
                && (recorded.time_nano == event.time_nano || event.action == "remove")
        })
    });

    if !events.is_empty() {
        events.append(past);
        events.sort_by_key(|event| event.time_nano);
        *past = events;
    }
}

fn convert(event: HistoryEvent) -> Option<Arc<Event>> {
    let kind = KINDS.into_iter().find(|kind| *kind == event.kind)?;
    let time_nano = to_nanos(event.timestamp.as_ref()?);
    let base = Event::new(kind, &event.action, &event.id, Scope::Swarm, time_nano);
    Some(Arc::new(Event { attributes: event.attributes, ..base }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replayed_events_appear_once_and_in_order() {
        let recorded =
            [("remove", 3), ("update", 2), ("create", 1)].map(|(action, time)| HistoryEvent {
                timestamp: Some(from_nanos(time)),
                kind: "service".into(),
                action: action.into(),
                id: "web".into(),
                ..HistoryEvent::default()
            });
        let replayed = [("web", "update", 2), ("web", "remove", 9), ("db", "update", 10)];
        let mut past = Vec::from(replayed.map(|(id, action, time)| {
            Arc::new(Event::new("service", action, id, Scope::Swarm, time))
        }));

        prepend(&mut past, recorded.into());
        let actual: Vec<_> = past.iter().map(|event| (&*event.action, event.time_nano)).collect();
        assert_eq!(actual, [("create", 1), ("update", 2), ("remove", 3), ("update", 10)]);
    }
}
