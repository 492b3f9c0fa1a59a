//! Page layout and the static parts of pages.

pub mod icon;
mod navigation;
pub mod service;

use std::time::SystemTime;

use maud::{DOCTYPE, Html, html};
use swarm_api::Task;

use crate::asset;
use crate::cluster::ClusterState;
use crate::permissions::Permissions;
use crate::plot::range_selector;
use crate::session::User;
use crate::view::format::fill_times;
use crate::view::{PageContent, View};

/// Name of the product in titles and in the navigation.
const PRODUCT_NAME: &str = "Swarm";

/// Layout shared by all pages.
#[derive(Debug, Default)]
pub struct Layout<'a> {
    pub cluster: &'a str,
    pub title: &'a str,
    pub path: &'a str,
    /// `light` or `dark` if the user has selected a theme.
    pub theme: &'a str,
    pub scripts: &'a [&'a str],
    pub styles: &'a [&'a str],
}

impl Layout<'_> {
    /// Renders a complete page around `main`, with times relative to the current time.
    pub fn render(&self, user: &User, main: &Html) -> String {
        let theme = Some(self.theme).filter(|theme| ["light", "dark"].contains(theme));
        let page = html! {
            (DOCTYPE)
            html lang="en" data-theme=[theme] {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (self.title) " · " (self.cluster) " · " (PRODUCT_NAME) }
                    link rel="icon" href=(asset::url("icon.svg"));
                    @for style in ["page.css", "stack.css", "objects.css"].iter().chain(self.styles) {
                        link rel="stylesheet" href=(asset::url(style));
                    }
                    script src=(asset::url("replay.js")) {}
                    @for script in ["page.js"].iter().chain(self.scripts) {
                        script src=(asset::url(script)) defer {}
                    }
                }
                body {
                    a.skip-link href="#main" { "Skip to content" }
                    (navigation::render(self.cluster, self.path, &user.name, &user.permissions))
                    div.content {
                        p #stale-banner role="status" hidden {}
                        main #main { (navigation::area_tabs(self.path, &user.permissions)) (main) }
                    }
                    div #tooltip role="tooltip" hidden {}
                    p #toast role="status" hidden {}
                }
            }
        };
        fill_times(&page.into_string(), SystemTime::now())
    }
}

/// Renders a row of tabs. Each tab is a label and the suffix that its URL adds to `base`, and
/// `current` is the suffix of the page's own tab.
pub fn tabs(label: &str, base: &str, tabs: &[(&str, &str)], current: &str) -> Html {
    html! {
        nav.tabs aria-label=(label) {
            @for (suffix, label) in tabs {
                a href={ (base) (suffix) } aria-current=[(*suffix == current).then_some("page")] {
                    (label)
                }
            }
        }
    }
}

/// Renders the title of a live page, with its tabs or its filter.
pub fn live_header(view: &View, cluster: &ClusterState) -> Html {
    match view {
        View::Stack(name) => crate::stack::header(name, ""),
        View::Service(name) => service::header(cluster, name, ""),
        _ => html! {
            div.page-header {
                h1 { (view.title(cluster)) }
                @if matches!(view, View::Map | View::Services | View::Events) { (filter_input()) }
                @if *view == View::Volumes { (list_filter()) }
            }
        },
    }
}

/// Renders the content of a live page. `state_id` is the state ID of `content`.
pub fn live_page(view: &View, state_id: &str, content: &PageContent) -> Html {
    let fragments: String =
        content.fragments.iter().map(|fragment| fragment.html.as_str()).collect();
    html! {
        @if let View::Stack(name) | View::Service(name) = view {
            div data-load={ "/panel/problems/" (name) } data-interval="10" {}
        }
        @if let View::Node(id) = view {
            div data-load={ "/panel/problems?node=" (id) } data-interval="10" {}
        }
        div #live class=(content.class) data-page=(view.path()) data-state=(state_id) {
            (Html::from_already_escaped(fragments))
        }
    }
}

fn filter_input() -> Html {
    html! {
        input #filter type="search" placeholder="Filter this page"
            aria-label="Filter by stack or service" autocomplete="off" spellcheck="false";
    }
}

/// Renders the input that filters the rows of an object list.
pub fn list_filter() -> Html {
    html! {
        input #list-filter type="search" placeholder="Filter this page" aria-label="Filter the list"
            autocomplete="off" spellcheck="false";
        span #list-count role="status" {}
    }
}

/// Renders the panels below the live content of a view.
pub fn panels(view: &View, cluster: &ClusterState, permissions: &Permissions) -> Html {
    match view {
        View::Map | View::Services | View::Nodes | View::Volumes => html! {},
        View::Events => html! {
            (failure_panel("/panel/failures"))
            section.panel { h2 { "Changes" } div data-load="/panel/events" data-interval="10" {} }
        },
        View::Stack(name) => html! {
            div data-load={ "/panel/routes/stack/" (name) } data-interval="5" {}
            section.panel {
                h2 { "Networks, secrets and configs" }
                div data-load={ "/panel/stack/" (name) } data-after-change {}
            }
        },
        View::Service(name) => html! {
            div data-load={ "/panel/routes/service/" (name) } data-interval="5" {}
        },
        View::Node(id) => usage_panel(&format!("node={id}")),
        View::Task(id) => html! {
            @if cluster.tasks.get(id).is_some_and(|task| may_open_shell(task, permissions)) {
                (terminal_panel(&format!("/terminal/{id}")))
            }
            (log_panel(&format!("/log?task={id}")))
        },
    }
}

fn may_open_shell(task: &Task, permissions: &Permissions) -> bool {
    permissions.may_control_task(task.service_annotations.as_ref(), task.spec.as_deref())
}

fn failure_panel(url: &str) -> Html {
    html! {
        section.panel #failures { h2 { "Failures" } div data-load=(url) data-interval="10" {} }
    }
}

fn usage_panel(query: &str) -> Html {
    html! {
        section.panel.charts {
            div.toolbar { h2 { "Usage" } (range_selector()) }
            div data-load={ "/panel/usage?" (query) } data-interval="10" {}
        }
    }
}

/// Renders the terminal for the WebSocket at `path`.
pub fn terminal_panel(path: &str) -> Html {
    html! {
        section.panel #terminal data-path=(path) {
            h2 { "Terminal" }
            button type="button" data-open { "Open shell" }
            p.muted hidden {}
            div.screen hidden {}
        }
    }
}

/// Renders the log viewer for the event stream at `url`, which must have a query.
pub fn log_panel(url: &str) -> Html {
    html! {
        section.panel.log-panel data-log=(url) {
            div.toolbar {
                h2.visually-hidden { "Logs" }
                input type="search" name="text" placeholder="Search logs" aria-label="Search logs"
                    maxlength="250" autocomplete="off" spellcheck="false";
                select name="range" aria-label="Time range" autocomplete="off" {
                    option value="" { "Latest lines" }
                    option value="900" { "Last 15 minutes" }
                    option value="3600" { "Last hour" }
                    option value="86400" { "Last 24 hours" }
                    option value="604800" { "Last 7 days" }
                    option value="custom" { "Custom range" }
                }
                span.custom-range hidden {
                    label { "From " input type="datetime-local" name="from"; }
                    label { "To " input type="datetime-local" name="to"; }
                }
                label { input type="checkbox" name="follow" checked; " Follow" }
                button type="button" name="download" { "Download" }
            }
            pre tabindex="0" role="group" aria-label="Log output" {}
            p.hint role="status" {}
        }
    }
}

/// Renders the usage page.
pub fn usage_page() -> Html {
    html! {
        div.page-header { h1 { "Usage" } div.actions { (range_selector()) } }
        section.panel.charts { div data-load="/panel/usage" data-interval="10" {} }
    }
}

/// Renders a simple message page, for example for not found or access denied.
pub fn message_page(title: &str, text: &str) -> String {
    minimal_page(title, &html! { p { (text) } p { a href="/" { "Go to the start page" } } })
}

/// Renders a page without the navigation.
pub fn minimal_page(title: &str, content: &Html) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                link rel="icon" href=(asset::url("icon.svg"));
                link rel="stylesheet" href=(asset::url("page.css"));
                script src=(asset::url("theme.js")) {}
                script src=(asset::url("replay.js")) {}
            }
            body.message-page {
                header.brand { img src=(asset::url("icon.svg")) alt=""; (PRODUCT_NAME) }
                main { h1 { (title) } (content) }
            }
        }
    };
    page.into_string()
}

/// Renders the page that stores the page key (the session's CSRF token) and redirects to `/`.
pub fn post_login_page(page_key: &str) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                title { "Logged in" }
                meta http-equiv="refresh" content="0; url=/";
                script src=(asset::url("login.js")) defer {}
            }
            body data-page-key=(page_key) { p { a href="/" { "Continue" } } }
        }
    };
    page.into_string()
}
