//! Navigation: a sidebar on wide screens, and a bar with a menu on narrow screens.

use maud::{Markup, html};

use crate::permissions::Permissions;

/// A navigation entry.
struct Link {
    label: &'static str,
    path: &'static str,
    /// Path prefixes of the detail pages that belong to the entry.
    details: &'static [&'static str],
    is_offered: fn(&Permissions) -> bool,
}

const fn link(label: &'static str, path: &'static str, details: &'static [&'static str]) -> Link {
    Link { label, path, details, is_offered: |_| true }
}

/// Entries by group title.
const GROUPS: [(&str, &[Link]); 5] = [
    (
        "Workloads",
        &[
            link("Map", "/", &[]),
            link("Stacks", "/stacks", &["/stack/", "/stacks/"]),
            link("Services", "/services", &["/service/", "/task/"]),
            link("Containers", "/containers", &["/container/"]),
        ],
    ),
    (
        "Resources",
        &[
            link("Routes", "/routes", &[]),
            link("Certificates", "/certificates", &[]),
            link("Networks", "/networks", &["/network/"]),
            link("Volumes", "/volumes", &["/volume/"]),
            Link { is_offered: Permissions::may_operate, ..link("Backups", "/backups", &[]) },
            link("Secrets", "/secrets", &["/secret/"]),
            link("Configs", "/configs", &["/config/"]),
            link("Images", "/images", &["/image/"]),
            link("Registry", "/registry", &[]),
        ],
    ),
    ("Cluster", &[link("Nodes", "/nodes", &["/node/"]), link("Clients", "/clients", &[])]),
    (
        "Security",
        &[
            link("Vulnerabilities", "/vulnerabilities", &["/vulnerabilities/"]),
            link("Trust", "/trust", &[]),
        ],
    ),
    (
        "Monitoring",
        &[
            link("Events", "/events", &[]),
            link("Usage", "/usage", &[]),
            Link {
                is_offered: Permissions::is_admin,
                ..link("Notifications", "/notifications", &[])
            },
            link("Doctor", "/doctor", &[]),
        ],
    ),
];

impl Link {
    fn is_current(&self, path: &str) -> bool {
        self.path == path || self.details.iter().any(|prefix| path.starts_with(prefix))
    }
}

/// Renders the navigation of the page at `path`.
pub fn render(cluster: &str, path: &str, user_name: &str, permissions: &Permissions) -> Markup {
    html! {
        header #sidebar {
            div.brand {
                a.name href="/" title="Cluster overview" { (cluster) }
                span #live-indicator hidden { "live" }
                button #menu-button type="button" aria-expanded="false" aria-controls="menu" {
                    "Menu"
                }
            }
            div #menu {
                form role="search" action="/search" {
                    input #search type="search" name="q" placeholder="Search" required
                        aria-label="Search the cluster" autocomplete="off" spellcheck="false";
                }
                nav aria-label="Pages" {
                    @for (title, links) in GROUPS { (group(title, links, path, permissions)) }
                }
                div.account {
                    p.user { b { (user_name) } " " span.muted { (permissions.describe()) } }
                    button #logout type="button" { "Log out" }
                    button #theme type="button" aria-label="Toggle theme" { "◐" }
                }
            }
        }
    }
}

fn group(title: &str, links: &[Link], path: &str, permissions: &Permissions) -> Markup {
    html! {
        div role="group" aria-label=(title) {
            p aria-hidden="true" { (title) }
            @for link in links.iter().filter(|link| (link.is_offered)(permissions)) {
                a href=(link.path) aria-current=[link.is_current(path).then_some("page")] {
                    (link.label)
                }
            }
        }
    }
}
