//! HTTP routes with their endpoints, certificates and traffic.

use std::collections::BTreeMap;

use axum::extract::Path;
use maud::{Html, html};
use swarm_api::ingress::route::effective_routes;
use swarm_api::{BackendProtocol, CertificateStatus, HttpRoute, RouteScheme, Service};
use swarm_client::call;
use swarm_rpc::{GetUsageRequest, ListRoutesRequest, TrafficRate};

use super::certificate;
use super::context::{Context, Panel};
use super::table::{empty, link, section, table, text};
use crate::cluster::service_summary::ServiceSummary;
use crate::cluster::{ClusterState, stack_name};
use crate::server::error::HttpError;
use crate::server::fragment_response;
use crate::view::address;

const HEADERS: [&str; 9] = [
    "Route",
    "Service",
    "Port",
    "Endpoints",
    "Served as",
    "Certificate",
    "Middleware",
    "Requests",
    "Errors",
];

/// The data that the cache does not have.
#[derive(Default)]
struct LiveStatus {
    /// Certificates by route host.
    certificates: BTreeMap<String, CertificateStatus>,
    /// Rates by service ID, or `None` if the leader did not respond.
    traffic: Option<BTreeMap<String, TrafficRate>>,
    /// Warnings of the manager about the selected services.
    warnings: Vec<String>,
}

/// Renders all routes.
pub async fn list(context: Context) -> Panel {
    let command = "swarmctl service update --route-add shop.example.com:8080 SERVICE";
    Ok(fragment_response(match load(&context, |_| true).await? {
        Some(content) => content,
        None => empty("No routes yet. To give a service a hostname:", command),
    }))
}

/// Renders the section for the routes of a service, if it has any.
pub async fn of_service(context: Context, Path(name): Path<String>) -> Panel {
    let id = context.cluster().service(&name).map(|service| service.id.clone());
    let content = load(&context, |service| id.as_ref() == Some(&service.id)).await?;
    Ok(optional_section(content))
}

/// Renders the section for the routes of a stack, if it has any.
pub async fn of_stack(context: Context, Path(name): Path<String>) -> Panel {
    let content = load(&context, |service| stack_name(service) == name).await?;
    Ok(optional_section(content))
}

fn optional_section(content: Option<Html>) -> axum::response::Html<String> {
    fragment_response(html! { @if let Some(content) = content { (section("Routes", &content)) } })
}

/// Returns `None` if the selected services have neither routes nor warnings.
async fn load(
    context: &Context,
    is_selected: impl Fn(&Service) -> bool,
) -> Result<Option<Html>, HttpError> {
    let service_ids: Vec<String> =
        select(&context.cluster(), &is_selected).iter().map(|service| service.id.clone()).collect();
    if service_ids.is_empty() {
        return Ok(None);
    }

    let request = ListRoutesRequest { service_ids, include_endpoints: false };
    let warnings = call!(context.client, list_routes, request)?.warnings;
    let mut status = LiveStatus { warnings, ..LiveStatus::default() };

    for summary in certificate::fetch(context).await? {
        let host = summary.certificate.unwrap_or_default().host().to_owned();
        status.certificates.insert(host, summary.status.unwrap_or_default());
    }

    let usage = context.client.usage().get_usage(GetUsageRequest::default()).await;
    status.traffic = usage.ok().map(|response| response.into_inner().traffic);

    let cluster = context.cluster();
    Ok(Some(render(&cluster, &select(&cluster, &is_selected), &status)))
}

fn select<'c>(
    cluster: &'c ClusterState,
    is_selected: &impl Fn(&Service) -> bool,
) -> Vec<&'c Service> {
    let mut services: Vec<&Service> = cluster.services.values().collect();
    services.retain(|service| {
        is_selected(service)
            && !(effective_routes(service).is_empty() && label_warnings(service).is_empty())
    });
    services.sort_by_key(|service| service.spec_name());
    services
}

fn label_warnings(service: &Service) -> &[String] {
    service.label_routes.as_ref().map_or(&[], |labels| &labels.warnings)
}

fn render(cluster: &ClusterState, services: &[&Service], status: &LiveStatus) -> Html {
    let mut routes: Vec<(&HttpRoute, &Service)> = Vec::new();
    for &service in services {
        routes.extend(effective_routes(service).iter().map(|route| (route, service)));
    }
    routes.sort_by(|(a, _), (b, _)| (&a.host, &a.path).cmp(&(&b.host, &b.path)));

    let rows = routes.iter().map(|(route, service)| row(cluster, service, route, status));
    html! {
        @for warning in &status.warnings { p.notice.warning { (warning) } }
        @if !routes.is_empty() { (table(HEADERS, rows)) }
    }
}

fn row(
    cluster: &ClusterState,
    service: &Service,
    route: &HttpRoute,
    status: &LiveStatus,
) -> [Html; 9] {
    let summary = ServiceSummary::new(cluster, service, &[]);
    let has_certificate = swarm_api::ingress::certificate::is_required(route);
    let certificate = if has_certificate { status.certificates.get(&route.host) } else { None };
    // A service without traffic has no entry, and is shown with rates of 0.
    let rate =
        status.traffic.as_ref().map(|rates| rates.get(&service.id).copied().unwrap_or_default());

    [
        html! {
            @match address::route_url(cluster, route) {
                Some(url) => (address::link(&url, &route.name().to_string())),
                None => (route.name()),
            }
            @for name in route.headers.keys() { " " span.muted { "by header " (name) } }
            @if let Some(reason) = route.disabled_reason() {
                br; span.danger { "disabled: " (reason) }
            }
        },
        link("service", service.spec_name()),
        html! { (route.port) },
        html! {
            @if service.is_sleeping() { span.muted { "sleeping" } }
            @else { span.danger[summary.counts.running == 0] { (summary.counts.running) } }
        },
        text(served_as(route)),
        html! { @if let Some(status) = certificate { (certificate::state_link(route, status)) } },
        text(&route.middleware_names().join(", ")),
        html! { @if let Some(rate) = &rate { (requests(rate)) } },
        html! { @if let Some(rate) = &rate { (errors(rate)) } },
    ]
}

fn served_as(route: &HttpRoute) -> &'static str {
    match route.scheme() {
        _ if route.protocol() == BackendProtocol::TlsPassthrough => "TLS passthrough",
        RouteScheme::Redirect => "HTTPS, with redirect",
        RouteScheme::Both => "HTTP and HTTPS",
        RouteScheme::Http => "HTTP",
        RouteScheme::Https => "HTTPS",
    }
}

fn requests(rate: &TrafficRate) -> Html {
    html! {
        (format!("{:.1}/s", rate.requests_per_second))
        @if rate.active > 0 { " " span.muted { (rate.active) " open" } }
    }
}

fn errors(rate: &TrafficRate) -> Html {
    if rate.errors_per_second <= 0.0 {
        return html! { span.muted { "none" } };
    }
    let percent = 100.0 * rate.errors_per_second / rate.requests_per_second;
    html! { span.danger { (format!("{:.1}/s ({percent:.1}%)", rate.errors_per_second)) } }
}

#[cfg(test)]
mod tests {
    use swarm_api::{HttpBasicAuth, HttpMiddleware, LabelRoutes};

    use super::*;

    #[test]
    fn shows_label_routes_and_rates_without_credentials() {
        let users = vec!["ann:hunter2".to_owned()];
        let basic_auth = Some(HttpBasicAuth { users, ..HttpBasicAuth::default() });
        let route = HttpRoute {
            host: "shop.test".into(),
            path: "/api".into(),
            headers: BTreeMap::from([("x-key".into(), "hunter2".into())]),
            middleware: Some(HttpMiddleware { basic_auth, ..HttpMiddleware::default() }),
            ..HttpRoute::default()
        };
        let label_routes = Some(LabelRoutes { routes: vec![route], ..LabelRoutes::default() });
        let service = Service { label_routes, ..Service::default() };
        let rate = TrafficRate { requests_per_second: 40.0, errors_per_second: 2.0, active: 3 };
        let traffic = Some(BTreeMap::from([(String::new(), rate)]));
        let status = LiveStatus { traffic, warnings: vec!["<x>".into()], ..LiveStatus::default() };
        let html = render(&ClusterState::default(), &[&service], &status).into_string();
        for expected in ["shop.test/api", "40.0/s", "3 open", "(5.0%)", "&lt;x&gt;"] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
        assert!(!html.contains("hunter2"));
    }
}
