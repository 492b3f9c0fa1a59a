//! The header and the tabs of a service. The overview is a live view, and the other tabs load their
//! data as panels.

use maud::{Html, html};

use super::{failure_panel, log_panel, tabs, usage_panel};
use crate::cluster::{ClusterState, stack_name};
use crate::view::is_path_segment;

/// Tabs of a service, as (path suffix, label).
const TABS: &[(&str, &str)] = &[
    ("", "Overview"),
    ("/logs", "Logs"),
    ("/metrics", "Metrics"),
    ("/settings", "Settings"),
    ("/history", "History"),
    ("/inspect", "Inspect"),
];

/// Returns the service and the path suffix of the tab at `path`, such as `/service/web/logs`.
pub fn parse_tab(path: &str) -> Option<(&str, &str)> {
    let rest = path.strip_prefix("/service/")?;
    let (name, suffix) = rest.split_at(rest.find('/')?);
    (is_path_segment(name) && TABS.iter().any(|tab| tab.0 == suffix)).then_some((name, suffix))
}

/// Renders the title and the tabs of a service. `current_tab` is the path suffix of a tab.
pub fn header(cluster: &ClusterState, name: &str, current_tab: &str) -> Html {
    let stack = cluster.service(name).map_or("", stack_name);
    html! {
        div.page-header {
            h1 {
                @if is_path_segment(stack) { a.parent href={ "/stack/" (stack) } { (stack) } }
                @else { a.parent href="/services" { "Services" } }
                " " (name)
            }
        }
        (tabs("Service", &format!("/service/{name}"), TABS, current_tab))
    }
}

/// Renders the panels of the tab with the path suffix `tab`.
pub fn panels(name: &str, tab: &str) -> Option<Html> {
    Some(match tab {
        "/logs" => log_panel(&format!("/log?service={name}")),
        "/metrics" => usage_panel(&format!("service={name}")),
        "/settings" => html! {
            div.stack-section data-load={ "/panel/service-settings/" (name) } data-once {}
        },
        "/history" => html! {
            section.panel {
                h2 { "Revisions" }
                div data-load={ "/panel/versions/" (name) } data-interval="3" {}
            }
            (failure_panel(&format!("/panel/failures?service={name}")))
        },
        "/inspect" => html! {
            div #configuration data-load={ "/panel/service/" (name) } data-interval="10" {}
            section.panel #settings {
                h2 { "Specification" }
                div data-load={ "/panel/settings/" (name) } data-interval="10" {}
            }
        },
        _ => return None,
    })
}
