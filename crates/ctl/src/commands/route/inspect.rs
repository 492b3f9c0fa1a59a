//! `swarmctl route inspect`.

use anyhow::{Result, anyhow};
use clap::Args;
use swarm_api::{CertificateStatus, HttpRoute, RouteEndpoint, RouteStatus};
use swarm_docker_types::spec::route::Route;
use swarm_docker_types::time::rfc3339;
use swarm_docker_types::wire::Mirror;
use swarm_rpc::{ListRoutesRequest, ListRoutesResponse};
use swarm_spec::route;

use super::{describe_certificate, middleware};
use crate::client::{Client, call};
use crate::output::record::Record;
use crate::view::inspect::PrettyFlags;

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    pretty: PrettyFlags,
    /// Routes as HOST/PATH, or a host or service name for all of its routes
    #[arg(value_name = "ROUTE|SERVICE", required = true)]
    routes: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on each selected route.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = ListRoutesRequest { include_endpoints: true, ..Default::default() };
        let response = call!(client, list_routes, request)?;

        let mut selected = Vec::new();
        let mut errors = Vec::new();
        for reference in &self.routes {
            let found = select(&response.routes, reference);
            if found.is_empty() {
                errors.push(anyhow!("no such route: {reference}"));
            }
            selected.extend(found);
        }

        self.pretty.print(
            &selected,
            errors,
            |status| to_record(status, &response),
            |status| format_route(status, &response),
        )
    }
}

/// Returns the routes with the host `reference`, or else those that it selects, or else those of
/// the service with this name.
fn select<'a>(routes: &'a [RouteStatus], reference: &str) -> Vec<&'a RouteStatus> {
    let mut found = Vec::new();
    if !reference.is_empty()
        && let Ok(host) = route::canonical_host(reference)
    {
        found = with_route(routes, |route| route.host == host);
    }
    if found.is_empty()
        && let Ok(selector) = route::parse_selector(reference)
    {
        found = with_route(routes, selector);
    }
    if found.is_empty() {
        found = routes
            .iter()
            .filter(|status| status.service_name == reference || status.service_id == reference)
            .collect();
    }
    found
}

fn with_route(routes: &[RouteStatus], predicate: impl Fn(&HttpRoute) -> bool) -> Vec<&RouteStatus> {
    routes.iter().filter(|status| status.route.as_ref().is_some_and(&predicate)).collect()
}

fn url(status: &RouteStatus, response: &ListRoutesResponse) -> String {
    let settings = response.settings.clone().unwrap_or_default();
    status.route.as_ref().map(|route| route.url(&settings)).unwrap_or_default()
}

fn to_record(status: &RouteStatus, response: &ListRoutesResponse) -> Record {
    let route = status.route.clone().unwrap_or_default();
    let endpoints: Vec<Record> =
        status.endpoints.iter().map(|endpoint| endpoint_record(endpoint, &route)).collect();

    Record::new()
        .set("Name", route.name())
        .set("URL", url(status, response))
        .set("Service", &status.service_name)
        .set("ServiceID", &status.service_id)
        .set("Stack", &status.stack)
        .set("Source", if status.from_labels { "labels" } else { "spec" })
        .set("Spec", Route::from_api(&route))
        .set("State", status.state().label())
        .set("Endpoints", endpoints)
        .set("Certificate", status.certificate.as_ref().map(certificate_record))
        .set("Warnings", status.warnings.clone())
}

fn endpoint_record(endpoint: &RouteEndpoint, route: &HttpRoute) -> Record {
    Record::new()
        .set("TaskID", &endpoint.task_id)
        .set("Task", &endpoint.task_name)
        .set("Node", &endpoint.node_name)
        .set("Address", format!("{}:{}", endpoint.address, route.port))
        .set("Canary", endpoint.canary)
}

fn certificate_record(certificate: &CertificateStatus) -> Record {
    Record::new()
        .set("State", certificate.state().label())
        .set("Issuer", certificate.issuer().label())
        .set("NotAfter", rfc3339(certificate.not_after.as_ref()))
        .set("Error", &certificate.error)
}

fn format_route(status: &RouteStatus, response: &ListRoutesResponse) -> String {
    let route = status.route.clone().unwrap_or_default();
    let source = if status.from_labels { " (Traefik labels)" } else { "" };
    let expiry = status.certificate.as_ref().and_then(|certificate| certificate.not_after.as_ref());
    let mut fields = vec![
        ("Route", route.to_string()),
        ("URL", url(status, response)),
        ("Service", format!("{}{source}", status.service_name)),
        ("State", status.state().label().to_owned()),
        ("Certificate", describe_certificate(status)),
        (" Expires", rfc3339(expiry)),
    ];

    let options = route.middleware.iter().flat_map(middleware::describe);
    fields.extend(options.map(|option| ("Middleware", option)));
    for endpoint in &status.endpoints {
        let canary = if endpoint.canary { ", canary" } else { "" };
        let task = format!("{} on {}{canary}", endpoint.task_name, endpoint.node_name);
        fields.push(("Endpoint", format!("{}:{} ({task})", endpoint.address, route.port)));
    }
    fields.extend(status.warnings.iter().map(|warning| ("Warning", warning.clone())));

    fields.retain(|(_, value)| !value.is_empty());
    fields.iter().map(|(label, value)| format!("{:<16}{value}\n", format!("{label}:"))).collect()
}
