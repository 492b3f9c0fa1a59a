//! Page frames: the heading and the empty panels. A frame contains nothing but its URL and the
//! user's permissions.

use axum::extract::{Extension, MatchedPath, Query, RawPathParams, State};
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use maud::{Html, html};
use serde::Deserialize;
use swarm_client::engine::api_path;
use swarm_docker_types::display::capitalize;

use super::table::short_image_id;
use crate::page::{self, Layout};
use crate::server::Server;
use crate::server::error::HttpError;
use crate::session::User;

/// A list or detail page.
pub struct Page {
    pub route: &'static str,
    /// Seconds between reloads of the main panel. Longer for panels that query every node.
    interval: Option<u32>,
    hint: &'static str,
}

const fn page(route: &'static str, interval: Option<u32>, hint: &'static str) -> Page {
    Page { route, interval, hint }
}

/// All pages. The main panel of a page is at `/panel` followed by its path.
pub const PAGES: [Page; 21] = [
    page("/routes", Some(5), "Requests and errors are totals for all routes of a service."),
    page("/certificates", Some(5), "Certificates of HTTPS routes, which all nodes share."),
    page("/networks", Some(5), "Services on the same network reach each other by name."),
    page("/network/{name}", Some(5), ""),
    page("/volume/{name}", Some(2), ""),
    page("/backups", Some(5), "Select a volume to list or restore its backups."),
    page("/secrets", Some(5), "Values are delivered only to tasks, and are never shown."),
    page("/secret/{name}", Some(5), ""),
    page(
        "/configs",
        Some(15),
        "Files that services mount. Only those who may change them can read them.",
    ),
    page("/config/{name}", Some(15), ""),
    page("/images", Some(30), "Each node stores its own images."),
    page("/image/{id}", Some(30), ""),
    page("/registry", Some(30), "Images that services, tasks or revisions use are never removed."),
    page("/containers", Some(10), "Standalone containers of all nodes. Tasks are under Services."),
    page("/container/{node}/{name}", Some(3), ""),
    page("/vulnerabilities", Some(15), "The images of all services are matched again daily."),
    page("/vulnerabilities/{name}", Some(30), ""),
    page("/trust", Some(15), "An image is subject to the rule with the longest matching prefix."),
    page("/clients", Some(15), "People and programs with remote access to the cluster."),
    page("/notifications", Some(5), "Webhooks for failures, rollbacks and nodes that go down."),
    page("/doctor", None, "Checks the nodes, networks, volumes, services and quotas."),
];

/// Returns whether `path` belongs to a frame.
pub fn is_page(path: &str) -> bool {
    matches!(path, "/search" | "/audit")
        || page::service::parse_tab(path).is_some()
        || PAGES.iter().any(|page| matches_route(page.route, path))
}

/// Returns whether `path` matches `route`, in which `{name}` stands for one segment.
fn matches_route(route: &str, path: &str) -> bool {
    let mut segments = route.split('/').zip(path.split('/'));
    route.matches('/').count() == path.matches('/').count()
        && segments.all(|(pattern, segment)| pattern == segment || pattern.starts_with('{'))
}

/// Query of a page.
#[derive(Deserialize)]
pub struct PageQuery {
    #[serde(default)]
    q: String,
    #[serde(default)]
    node: String,
    #[serde(default)]
    cve: String,
}

/// Renders the frame of a list or detail page.
pub async fn show(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    (route, params): (MatchedPath, RawPathParams),
    Query(query): Query<PageQuery>,
    (uri, headers): (Uri, HeaderMap),
) -> Result<Response, HttpError> {
    let page = PAGES.iter().find(|page| page.route == route.as_str());
    let page = page.ok_or_else(HttpError::not_found)?;

    let noun = page.route.split('/').nth(1).unwrap_or_default();
    let params: Vec<&str> = params.iter().map(|(_, value)| value).collect();
    let title = match params.last() {
        Some(id) if noun == "image" => short_image_id(id).to_owned(),
        Some(name) => (*name).to_owned(),
        None => capitalize(noun),
    };

    let has_cve_form = page.route == "/vulnerabilities";
    let selection = if has_cve_form { ("cve", &*query.cve) } else { ("node", &*query.node) };
    let panel = api_path(&[&["panel", noun][..], &params[..]].concat(), &[selection]);

    let plural = format!("{}s", noun.strip_suffix('s').unwrap_or(noun));
    let has_streams = noun == "container" && user.permissions.is_admin();
    let main = html! {
        div.page-header {
            h1 {
                @if !params.is_empty() {
                    a.parent href={ "/" (plural) } { (capitalize(&plural)) } " "
                }
                (title)
            }
            @if params.is_empty() && noun != "doctor" { (page::list_filter()) }
        }
        @if !page.hint.is_empty() { p.hint { (page.hint) } }
        @if has_cve_form { (super::vulnerability::search_form(&query.cve)) }
        div.object-panel data-load=(panel) data-interval=[page.interval] {}
        (extra_panels(noun, &params, has_streams))
    };

    let (scripts, styles) = assets(noun, has_streams);
    let layout = Layout { title: &title, path: uri.path(), scripts, styles, ..Layout::default() };
    Ok(server.render_page(layout, &user, &headers, &main))
}

/// Returns the scripts and styles of a page.
fn assets(noun: &str, has_streams: bool) -> (&'static [&'static str], &'static [&'static str]) {
    if has_streams {
        return (
            &["objects.js", "xterm.js", "xterm-fit.js", "logs.js", "terminal.js"],
            &["xterm.css"],
        );
    }

    match noun {
        "clients" => (&["objects.js", "credentials.js"], &[]),
        _ => (&["objects.js"], &[]),
    }
}

/// Renders the panels that are slower than the main panel, or that are streamed.
fn extra_panels(noun: &str, params: &[&str], has_streams: bool) -> Html {
    let path = |prefix: &[&str]| api_path(&[prefix, params].concat(), &[]);
    match noun {
        "networks" => html! {
            div.object-panel data-load="/panel/local-networks" data-interval="30" {}
        },
        "trust" => html! {
            div.object-panel data-load="/panel/trust/violations" data-interval="60" {}
        },
        "container" if has_streams => html! {
            (page::terminal_panel(&path(&["terminal", "container"])))
            (page::log_panel(&format!("{}?", path(&["log", "container"]))))
        },
        _ => html! {},
    }
}

/// Renders the frame of the search page.
pub async fn show_search(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Query(query): Query<PageQuery>,
    headers: HeaderMap,
) -> Response {
    let text = query.q.trim();
    let main = html! {
        div.page-header {
            h1 { "Search" }
            form.actions.search action="/search" {
                input type="search" name="q" value=(text) aria-label="Search text" required;
                button { "Search" }
            }
        }
        p.hint { "Finds objects by name or ID, and services and containers by image." }
        @if !text.is_empty() {
            div.object-panel data-load=(api_path(&["panel", "search"], &[("q", text)])) {}
            div.object-panel data-load=(api_path(&["panel", "nodes", "search"], &[("q", text)])) {}
        }
    };

    let (scripts, styles) = assets("search", false);
    let layout = Layout { title: "Search", path: "/search", scripts, styles, ..Layout::default() };
    server.render_page(layout, &user, &headers, &main)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frames_are_loaded_without_page_key() {
        for path in ["/secrets", "/config/app", "/container/n1/db", "/service/web/logs"] {
            assert!(is_page(path), "{path}");
        }
        for path in ["/panel/config/app", "/log/container/n1/db", "/config/app/x", "/service/web/x"]
        {
            assert!(!is_page(path), "{path}");
        }
    }
}
