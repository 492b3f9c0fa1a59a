//! Links to the addresses at which a browser reaches a service: its routes and published ports.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use maud::{Html, html};
use swarm_api::ingress::route::{DEFAULT_HTTP_PORT, DEFAULT_HTTPS_PORT, effective_routes};
use swarm_api::{HttpRoute, Node, PortConfig, Protocol, PublishMode, Service, TaskState};

use crate::cluster::ClusterState;
use crate::page::icon::Icon;

/// Maximum number of links. A service can publish a range of a thousand ports.
const MAX_LINKS: usize = 6;

/// Renders links to the addresses of `services`, routes first.
pub fn links(cluster: &ClusterState, services: &[&Service]) -> Html {
    let routes = services.iter().flat_map(|service| effective_routes(service));
    let mut urls: Vec<String> = routes.filter_map(|route| route_url(cluster, route)).collect();
    for service in services {
        let ports = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports).take(MAX_LINKS);
        urls.extend(ports.filter_map(|port| port_url(cluster, service, port)));
    }

    let mut seen = BTreeSet::new();
    urls.retain(|url| seen.insert(url.clone()));
    html! {
        @if !urls.is_empty() {
            p.addresses { @for url in urls.iter().take(MAX_LINKS) {
                (link(url, url.split_once("://").map_or(url.as_str(), |(_, rest)| rest)))
            } }
        }
    }
}

/// Renders a link that opens an application in a new tab, without access to this page.
pub fn link(url: &str, label: &str) -> Html {
    html! {
        a.address href=(url) target="_blank" rel="noopener noreferrer" {
            (label) (Icon::EXTERNAL.render())
        }
    }
}

/// Returns the URL of a route, or `None` if a link cannot select it: the route has a wildcard host
/// or requires a header.
pub fn route_url(cluster: &ClusterState, route: &HttpRoute) -> Option<String> {
    if route.host.starts_with('*') || !route.headers.is_empty() {
        return None;
    }

    let host = match route.host.as_str() {
        "" => node_address(cluster.sorted_nodes())?.to_string(),
        host => host.to_owned(),
    };
    let host = if host.contains(':') { format!("[{host}]") } else { host };

    let [http_port, https_port] = cluster.http_settings.ports();
    let (scheme, port, default_port) = if route.uses_https_port() {
        ("https", https_port, DEFAULT_HTTPS_PORT)
    } else {
        ("http", http_port, DEFAULT_HTTP_PORT)
    };
    let port = if port == default_port { String::new() } else { format!(":{port}") };
    let path = if route.path == "/" { "" } else { &route.path };
    Some(format!("{scheme}://{host}{port}{path}"))
}

/// Returns the URL of a TCP port that is published on all addresses of a node.
fn port_url(cluster: &ClusterState, service: &Service, port: &PortConfig) -> Option<String> {
    if port.protocol() != Protocol::Tcp || port.published == 0 || !port.host_ip.is_empty() {
        return None;
    }

    let mut nodes = cluster.sorted_nodes();
    if port.mode() == PublishMode::Host || port.local {
        let mut tasks = cluster.tasks_of_service(&service.id);
        tasks.retain(|task| task.state() == TaskState::Running);
        nodes.retain(|node| tasks.iter().any(|task| task.node_id == node.id));
    }

    let address = SocketAddr::new(node_address(nodes)?, port.published.try_into().ok()?);
    let scheme = if port.target == DEFAULT_HTTPS_PORT { "https" } else { "http" };
    Some(format!("{scheme}://{address}"))
}

/// Returns the address of the first node that is up.
fn node_address(nodes: Vec<&Node>) -> Option<IpAddr> {
    let mut nodes = nodes.into_iter().filter(|node| !node.is_down());
    nodes.find_map(|node| node.status.as_ref()?.addr.parse().ok())
}

#[cfg(test)]
mod tests {
    use swarm_api::RouteScheme;

    use super::*;

    #[test]
    fn route_url_has_the_scheme_and_port_of_the_proxy() {
        let mut cluster = ClusterState::default();
        cluster.http_settings.http_port = 8000;
        for (host, path, scheme, expected) in [
            ("shop.test", "/", RouteScheme::Redirect, Some("https://shop.test")),
            ("shop.test", "/api", RouteScheme::Http, Some("http://shop.test:8000/api")),
            ("fd00::1", "/", RouteScheme::Both, Some("https://[fd00::1]")),
            ("*.shop.test", "/", RouteScheme::Both, None),
        ] {
            let (host, path, scheme) = (host.into(), path.into(), scheme.into());
            let route = HttpRoute { host, path, scheme, ..HttpRoute::default() };
            assert_eq!(route_url(&cluster, &route).as_deref(), expected);
        }
    }
}
