//! Tables, property lists, links and empty states.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use maud::{Html, html};
use prost_types::Timestamp;
use swarm_api::object::Stored;
use swarm_api::{Node, id, stack};
use swarm_client::engine::api_path;

use crate::server::error::HttpError;
use crate::view::format::time_element;

/// Maximum number of rows in a table.
const MAX_ROWS: usize = 2000;
/// Maximum number of links that a cell shows.
const MAX_LINKS: usize = 6;
/// Header of a column with buttons.
pub const ACTIONS: &str = "Actions";

/// Renders a table whose first column names the rows. Columns without content are omitted.
pub fn table<const N: usize>(
    headers: [&str; N],
    rows: impl IntoIterator<Item = [Html; N]>,
) -> Html {
    let mut rows: Vec<[Html; N]> = rows.into_iter().take(MAX_ROWS + 1).collect();
    let is_truncated = rows.len() > MAX_ROWS;
    rows.truncate(MAX_ROWS);

    let columns: Vec<usize> =
        (1..N).filter(|&column| rows.iter().any(|row| !is_empty(&row[column]))).collect();

    html! {
        table.objects {
            thead { tr {
                th { (headers[0]) }
                @for &column in &columns {
                    th { span.visually-hidden[headers[column] == ACTIONS] { (headers[column]) } }
                }
            } }
            tbody { @for row in &rows {
                tr {
                    th scope="row" { (row[0]) }
                    @for &column in &columns { (cell(headers[column], &row[column])) }
                }
            } }
        }
        @if is_truncated { p.notice.warning { "Only the first " (MAX_ROWS) " rows are shown." } }
    }
}

fn cell(header: &str, content: &Html) -> Html {
    html! {
        @if header == ACTIONS { td.row-actions { (content) } }
        @else { td data-label=(header) { (content) } }
    }
}

/// Renders a titled section.
pub fn section(title: &str, content: &Html) -> Html {
    html! { section.panel { h2 { (title) } (content) } }
}

/// Renders the properties that have a value.
pub fn properties<const N: usize>(entries: [(&str, Html); N]) -> Html {
    html! {
        dl.properties {
            @for (name, value) in &entries {
                @if !is_empty(value) { div { dt { (name) } dd { (value) } } }
            }
        }
    }
}

/// Renders the section for an object's labels, if it has any.
pub fn labels(labels: Option<&BTreeMap<String, String>>) -> Html {
    let Some(labels) = labels.filter(|labels| !labels.is_empty()) else { return html! {} };
    let rows = labels.iter().map(|(key, value)| [text(key), text(value)]);
    section("Labels", &table(["Key", "Value"], rows))
}

/// Renders escaped text.
pub fn text(value: &str) -> Html {
    html! { (value) }
}

/// Renders the time since `at`, such as `5 min ago`.
pub fn ago(at: Option<&Timestamp>) -> Html {
    html! { @if at.is_some() { (time_element(at)) " ago" } }
}

/// Renders the time since a Unix time in seconds.
pub fn ago_unix(seconds: i64) -> Html {
    let at = (seconds > 0).then_some(Timestamp { seconds, nanos: 0 });
    ago(at.as_ref())
}

/// Renders the time since a cluster object was created.
pub fn created(object: &impl Stored) -> Html {
    ago(object.meta().and_then(|meta| meta.created_at.as_ref()))
}

/// Renders a link to the page of an object that is identified by its name. `noun` is the first
/// segment of the path.
pub fn link(noun: &str, name: &str) -> Html {
    html! { a href=(api_path(&[noun, name], &[])) { (name) } }
}

/// Renders a link to a node.
pub fn node_link(node: &Node) -> Html {
    html! { a href={ "/node/" (node.id) } { (node.hostname()) } }
}

/// Renders a link to a standalone container.
pub fn container_link(node: &Node, name: &str) -> Html {
    html! { a href=(api_path(&["container", &node.id, name], &[])) { (name) } }
}

/// Renders a link to the stack of an object, if it has one.
pub fn stack_link(object: &impl Stored) -> Html {
    match object.labels().and_then(|labels| labels.get(stack::NAMESPACE_LABEL)) {
        Some(stack) => link("stack", stack),
        None => text(""),
    }
}

/// Renders the first links of a list. The others are hidden, but the list filter matches them.
pub fn link_list(links: &[Html]) -> Html {
    html! {
        span.links {
            @for link in links.iter().take(MAX_LINKS) { span { (link) } " " }
            @if links.len() > MAX_LINKS {
                span.muted { "and " (links.len() - MAX_LINKS) " more" }
                span hidden { @for link in &links[MAX_LINKS..] { " " (link) } }
            }
        }
    }
}

/// Renders links to the users of an object, or marks it as unused.
pub fn used_by(links: &[Html]) -> Html {
    if links.is_empty() {
        html! { span.muted { "unused" } }
    } else {
        link_list(links)
    }
}

/// Returns an image ID as Docker abbreviates it.
pub fn short_image_id(image_id: &str) -> &str {
    id::short(image_id.strip_prefix("sha256:").unwrap_or(image_id))
}

/// Renders an empty state with the command that creates the first object.
pub fn empty(message: &str, command: &str) -> Html {
    html! { div.empty { p { (message) } pre { (command) } } }
}

/// Renders the content of a detail page whose object does not exist.
pub fn missing(noun: &str, name: &str) -> Html {
    html! {
        div.empty { p { "There is no " (noun) " " b { (name) } ". It may have been removed." } }
    }
}

/// Converts a not-found error to `None`.
pub fn found<T>(result: Result<T, impl Into<HttpError>>) -> Result<Option<T>, HttpError> {
    match result.map_err(Into::into) {
        Ok(value) => Ok(Some(value)),
        Err(HttpError(StatusCode::NOT_FOUND, _)) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_empty(html: &Html) -> bool {
    html.clone().into_string().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_omits_empty_columns_and_bounds_rows() {
        let rows = std::iter::repeat_with(|| [text("a"), text(""), text("c")]);
        let html = table(["Name", "Stack", "Size"], rows).into_string();
        assert!(html.contains("Size") && !html.contains("Stack"));
        assert_eq!(html.matches("scope=\"row\"").count(), MAX_ROWS);
        assert!(html.contains("Only the first"));
    }

    #[test]
    fn link_escapes_and_encodes_name() {
        let expected = "<a href=\"/volume/%22%3E%2F%3F\">&quot;&gt;/?</a>";
        assert_eq!(link("volume", "\">/?").into_string(), expected);
    }
}
