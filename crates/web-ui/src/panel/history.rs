//! The task failures and events of the last seven days.

use maud::{Html, html};
use prost_types::Timestamp;
use serde::Deserialize;
use swarm_client::{CallError, Client};
use swarm_docker_types::display::without_digest;
use swarm_rpc::{HistoryEvent, HistoryRange, ListEventsRequest, ListFailuresRequest, TaskFailure};

use crate::view::format::time_element;

const MAX_FAILURES: u32 = 20;
const MAX_EVENTS: u32 = 500;

/// Selects the service whose failures are listed. If empty, all services are selected.
#[derive(Debug, Deserialize)]
pub struct FailureQuery {
    #[serde(default)]
    service: String,
}

/// Renders the newest task failures with their last log lines.
pub async fn failures(client: &Client, query: FailureQuery) -> Result<Html, CallError> {
    let range = Some(HistoryRange { limit: MAX_FAILURES, ..Default::default() });
    let request = ListFailuresRequest { range, service: query.service, ..Default::default() };
    let response = match client.history().list_failures(request).await {
        Ok(response) => response.into_inner(),
        Err(status) => return Err(client.classify_error(status).await),
    };

    let since = time_element(response.complete_since.as_ref());
    Ok(html! {
        @if response.failures.is_empty() { p.muted { "No failures in the last " (since) "." } }
        @else {
            ul.findings { @for failure in &response.failures { (failure_item(failure)) } }
            p.hint { "Recorded in the last " (since) ". Of a crash loop, three in ten minutes are kept." }
        }
    })
}

fn failure_item(failure: &TaskFailure) -> Html {
    html! {
        li.problem {
            p {
                b { (failure.task_name) }
                @if !failure.node_name.is_empty() { " on " (failure.node_name) }
                " " (failure.reason)
            }
            (log_lines(&failure.log_lines))
            p.muted {
                (time_element(failure.timestamp.as_ref())) " ago, with "
                (without_digest(&failure.image))
                @if failure.omitted > 0 { ", after " (failure.omitted) " more that were not recorded" }
            }
        }
    }
}

/// Renders the last log lines of a task, if there are any.
pub fn log_lines(lines: &[String]) -> Html {
    html! { @if !lines.is_empty() { pre.log-lines { (lines.join("\n")) } } }
}

/// Renders the newest changes to cluster objects.
pub async fn events(client: &Client) -> Result<Html, CallError> {
    let range = Some(HistoryRange { limit: MAX_EVENTS, ..Default::default() });
    let mut response = match client.history().list_events(ListEventsRequest { range }).await {
        Ok(response) => response.into_inner(),
        Err(status) => return Err(client.classify_error(status).await),
    };

    // An update with only the name of its object tells the reader nothing.
    response.events.retain(|event| event.action != "update" || event.attributes.len() > 1);

    Ok(html! {
        @if !response.events.is_empty() {
            table {
                thead { tr { th { "Age" } th { "Object" } th { "Action" } th { "Details" } } }
                tbody { @for event in &response.events { (event_row(event)) } }
            }
        }
        p.hint {
            "These are the changes of the last " (time_element(response.complete_since.as_ref())) "."
        }
    })
}

fn event_row(event: &HistoryEvent) -> Html {
    let mut details = Vec::new();
    for (key, value) in &event.attributes {
        if let Some(field) = key.strip_suffix(".new") {
            // Any other value would get the default tag of an image.
            let value = if field == "image" { without_digest(value) } else { value.clone() };
            details.push(format!("{field}: {value}"));
        } else if key != "name" && !key.ends_with(".old") {
            details.push(format!("{key}: {value}"));
        }
    }

    html! {
        tr {
            td.timestamp { (time_element(event.timestamp.as_ref())) }
            td.image { (event.kind) " " (event.attributes.get("name").unwrap_or(&event.id)) }
            td { (event.action) }
            td.image { (details.join(", ")) }
        }
    }
}

/// Says when the history starts, if that is within the range of a chart.
pub fn start_note(start: Option<Timestamp>) -> Html {
    html! { @if start.is_some() { p.hint { "The history starts " (time_element(start.as_ref())) " ago." } } }
}
