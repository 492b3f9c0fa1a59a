//! The audit log, newest first. The managers search and page it, and the URL holds both choices.

use axum::extract::{Extension, Query, State};
use axum::http::HeaderMap;
use axum::response::Response;
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::{AuditEvent, time};
use swarm_client::engine::api_path;
use swarm_rpc::audit::{OUTCOME_DONE, describe_outcome};
use swarm_rpc::{ListAuditEventsRequest, ListAuditEventsResponse};

use super::context::Panel;
use super::table::{ago, table, text};
use crate::page::Layout;
use crate::server::{Server, fragment_response};
use crate::session::User;

/// Number of events on a page.
const PAGE_SIZE: u32 = 100;

/// Query of the page and of its panel.
#[derive(Deserialize)]
pub struct Selection {
    #[serde(default)]
    q: String,
    /// Unix time in nanoseconds. `None` selects the newest events.
    before: Option<i64>,
}

/// Returns the URL that selects the events with the words `search` from before a time.
fn url(segments: &[&str], search: &str, before: Option<i64>) -> String {
    match before {
        Some(nanos) => api_path(segments, &[("q", search), ("before", nanos.to_string().as_str())]),
        None => api_path(segments, &[("q", search)]),
    }
}

/// Renders the frame of the page.
pub async fn show(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Query(selection): Query<Selection>,
    headers: HeaderMap,
) -> Response {
    let panel = url(&["panel", "audit"], &selection.q, selection.before);
    let main = html! {
        div.page-header { h1 { "Audit log" } }
        form.actions.search action="/audit" {
            input type="search" name="q" value=(selection.q) placeholder="User, action or object"
                aria-label="Search the audit log" spellcheck="false";
            button { "Find events" }
        }
        div.object-panel data-load=(panel) data-interval="5" {}
    };

    let layout = Layout { title: "Audit log", path: "/audit", ..Layout::default() };
    server.render_page(layout, &user, &headers, &main)
}

/// Renders one page of events.
pub async fn list(Extension(user): Extension<User>, Query(selection): Query<Selection>) -> Panel {
    if !user.permissions.is_admin() {
        let notice = html! { p.muted { "The audit log is available only to admins." } };
        return Ok(fragment_response(notice));
    }

    let client = user.connection.client();
    let request = ListAuditEventsRequest {
        search: selection.q.clone(),
        before: selection.before.map(time::from_nanos),
        limit: PAGE_SIZE,
        ..ListAuditEventsRequest::default()
    };
    match client.audit().list_audit_events(request).await {
        Ok(response) => Ok(fragment_response(render(&selection, response.get_ref()))),
        Err(status) => Err(client.classify_error(status).await.into()),
    }
}

fn render(selection: &Selection, response: &ListAuditEventsResponse) -> Html {
    let headers = ["Action", "Object", "User", "From", "Node", "Outcome", "Time"];
    let oldest = response.events.first().and_then(|event| event.timestamp.as_ref());

    html! {
        @if response.events.is_empty() { p.muted { "No matching events." } }
        @else { (table(headers, response.events.iter().rev().map(row))) }
        @if response.dropped > 0 {
            p.notice.warning { (response.dropped) " events were dropped because the log was overloaded." }
        }
        div.actions {
            @if selection.before.is_some() {
                a href=(url(&["audit"], &selection.q, None)) { "Newest events" }
            }
            @if response.older > 0 {
                a href=(url(&["audit"], &selection.q, oldest.map(time::to_nanos))) {
                    "Older events (" (response.older) ")"
                }
            }
        }
    }
}

fn row(event: &AuditEvent) -> [Html; 7] {
    let has_failed = event.outcome != OUTCOME_DONE;
    [
        html! { (event.action.replace('_', " ")) @if event.count > 1 { " ×" (event.count) } },
        text(&event.object),
        text(&event.user),
        text(&event.source_addr),
        text(&event.node),
        html! { span.danger[has_failed] title=(event.outcome) { (describe_outcome(&event.outcome)) } },
        ago(event.timestamp.as_ref()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_to_older_events_keeps_the_search() {
        let event = |nanos| AuditEvent {
            timestamp: Some(time::from_nanos(nanos)),
            user: "<b>".into(),
            outcome: "403".into(),
            ..AuditEvent::default()
        };
        let events = vec![event(5), event(9)];
        let response = ListAuditEventsResponse { events, older: 7, ..Default::default() };

        let html = render(&Selection { q: "a&b".into(), before: None }, &response).into_string();

        assert!(html.contains("/audit?q=a%26b&amp;before=5\">Older events (7)"), "{html}");
        assert!(html.contains(">denied<") && !html.contains("<b>"), "{html}");
    }
}
