//! Navigation: a sidebar with an entry for each area, and tabs for the pages of an area. On narrow
//! screens, the sidebar is a menu.

use maud::{Html, html};

use super::icon::Icon;
use super::{PRODUCT_NAME, tabs};
use crate::asset;
use crate::permissions::Permissions;

/// An entry of the sidebar, which leads to the first of its pages that the user is offered.
struct Area {
    label: &'static str,
    icon: Icon,
    pages: &'static [Link],
}

/// A page of an area.
struct Link {
    label: &'static str,
    path: &'static str,
    /// Path prefixes of the detail pages that belong to the page.
    details: &'static [&'static str],
    is_offered: fn(&Permissions) -> bool,
}

const fn link(label: &'static str, path: &'static str, details: &'static [&'static str]) -> Link {
    Link { label, path, details, is_offered: |_| true }
}

const AREAS: [Area; 8] = [
    Area {
        label: "Applications",
        icon: Icon::APPLICATIONS,
        pages: &[
            link("Overview", "/", &["/stack"]),
            link("Services", "/services", &["/service/", "/task/"]),
            link("Containers", "/containers", &["/container/"]),
        ],
    },
    Area {
        label: "Cluster",
        icon: Icon::SERVERS,
        pages: &[
            link("Map", "/map", &[]),
            link("Nodes", "/nodes", &["/node/"]),
            link("Usage", "/usage", &[]),
        ],
    },
    Area {
        label: "Networking",
        icon: Icon::GLOBE,
        pages: &[
            link("Routes", "/routes", &[]),
            link("Certificates", "/certificates", &[]),
            link("Networks", "/networks", &["/network/"]),
        ],
    },
    Area {
        label: "Storage",
        icon: Icon::DISK,
        pages: &[
            link("Volumes", "/volumes", &["/volume/"]),
            Link { is_offered: Permissions::may_operate, ..link("Backups", "/backups", &[]) },
        ],
    },
    Area {
        label: "Secrets & configs",
        icon: Icon::KEY,
        pages: &[
            link("Secrets", "/secrets", &["/secret/"]),
            link("Configs", "/configs", &["/config/"]),
        ],
    },
    Area {
        label: "Images",
        icon: Icon::BOX,
        pages: &[
            link("On nodes", "/images", &["/image/"]),
            link("Registry", "/registry", &[]),
            link("Vulnerabilities", "/vulnerabilities", &["/vulnerabilities/"]),
            link("Trust", "/trust", &[]),
        ],
    },
    Area {
        label: "Monitoring",
        icon: Icon::ACTIVITY,
        pages: &[
            link("Events", "/events", &[]),
            link("Doctor", "/doctor", &[]),
            Link {
                is_offered: Permissions::is_admin,
                ..link("Notifications", "/notifications", &[])
            },
        ],
    },
    Area {
        label: "Access",
        icon: Icon::PERSON,
        pages: &[
            Link { is_offered: Permissions::is_admin, ..link("Users", "/users", &[]) },
            link("Clients", "/clients", &[]),
            Link { is_offered: Permissions::is_admin, ..link("Audit log", "/audit", &[]) },
        ],
    },
];

impl Area {
    fn contains(&self, path: &str) -> bool {
        let is_detail = |link: &Link| link.details.iter().any(|prefix| path.starts_with(prefix));
        self.pages.iter().any(|link| link.path == path || is_detail(link))
    }

    fn offered_pages(&self, permissions: &Permissions) -> Vec<&Link> {
        self.pages.iter().filter(|link| (link.is_offered)(permissions)).collect()
    }
}

/// Renders the navigation of the page at `path`.
pub fn render(cluster: &str, path: &str, user_name: &str, permissions: &Permissions) -> Html {
    html! {
        header #sidebar {
            div.brand {
                a.name href="/" {
                    img src=(asset::url("icon.svg")) alt="";
                    span { (PRODUCT_NAME) " " small title="Cluster" { (cluster) } }
                }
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
                nav aria-label="Areas" { @for area in &AREAS { (entry(area, path, permissions)) } }
                div.account {
                    p.user { b { (user_name) } " " span.muted { (permissions.describe()) } }
                    button #logout type="button" { "Log out" }
                    button #theme type="button" aria-label="Toggle theme" { (Icon::THEME.render()) }
                }
            }
        }
    }
}

fn entry(area: &Area, path: &str, permissions: &Permissions) -> Html {
    html! {
        @if let Some(first) = area.offered_pages(permissions).first() {
            a href=(first.path) aria-current=[area.contains(path).then_some("true")] {
                (area.icon.render()) (area.label)
            }
        }
    }
}

/// Renders the tabs of the area that has the page at `path`. A detail page has its own tabs.
pub fn area_tabs(path: &str, permissions: &Permissions) -> Html {
    for area in &AREAS {
        let pages = area.offered_pages(permissions);
        if pages.len() > 1 && pages.iter().any(|link| link.path == path) {
            let pages: Vec<_> = pages.iter().map(|link| (link.path, link.label)).collect();
            return tabs(area.label, "", &pages, path);
        }
    }
    html! {}
}
