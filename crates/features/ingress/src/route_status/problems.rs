//! Reports the routes that cannot serve requests.

use swarm_api::time::UnixTime;
use swarm_api::{RouteState, RouteStatus, Service};
use swarm_control::service::problems::{SERVICE_DEGRADED, is_starting};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use super::{Inspector, NO_PROXY, has_proxy_node, unserved_domains};

const ROUTE_WITHOUT_ENDPOINTS: Kind = Kind::new(
    "route-without-endpoints",
    Severity::Error,
    "The service of a route has no ready task.",
);
const ROUTE_DISABLED: Kind =
    Kind::new("route-disabled", Severity::Error, "A route has invalid labels or middleware.");
const NO_HTTP_PROXY: Kind =
    Kind::new("no-http-proxy", Severity::Error, "No node matches the HTTP constraints.");

pub(crate) struct Routes;

impl Check<View> for Routes {
    fn kinds(&self) -> &'static [Kind] {
        &[ROUTE_WITHOUT_ENDPOINTS, ROUTE_DISABLED, NO_HTTP_PROXY]
    }

    fn check(&self, view: &View, now: UnixTime, report: &mut Report) {
        let inspector = Inspector::new(view);
        for service in view.all::<Service>() {
            for status in inspector.statuses(service, now, false) {
                let has_no_task = status.state() == RouteState::NoEndpoints;
                if !(has_no_task && is_starting(view, service, now)) {
                    check_route(service, &status, report);
                }
            }
        }

        if !has_proxy_node(view) && view.all::<Service>().any(Service::is_proxied) {
            let remedy = "label a node, or change 'swarmctl cluster update --http-constraint'";
            report.add(&NO_HTTP_PROXY, Object::only("HTTP ingress"), NO_PROXY, remedy);
        } else if let Some(cause) = unserved_domains(view).into_iter().next() {
            let remedy =
                "label a node, or change 'swarmctl cluster update --http-domain-constraint'";
            report.add(&NO_HTTP_PROXY, Object::only("HTTP ingress"), cause, remedy);
        }
    }
}

fn check_route(service: &Service, status: &RouteStatus, report: &mut Report) {
    let Some(route) = &status.route else { return };
    let object = Object::named("route", route.name());
    let name = &status.service_name;

    match status.state() {
        RouteState::NoEndpoints => {
            let cause = format!("service {name} has no ready task, so requests receive status 503");
            let remedy = format!(
                "check 'swarmctl service ps {name}', scale the service up, or remove the route"
            );
            report
                .add(&ROUTE_WITHOUT_ENDPOINTS, object, cause, remedy)
                .caused_by(&SERVICE_DEGRADED, &service.id);
        }
        RouteState::Disabled => {
            let source = if status.from_labels { "Traefik labels" } else { "middleware" };
            let cause = format!("disabled: {}", status.warnings.join("; "));
            let remedy = format!("correct the {source} of service {name}");
            report.add(&ROUTE_DISABLED, object, cause, remedy);
        }
        // A closed port is reported as a problem of the service.
        RouteState::Ready
        | RouteState::Sleeping
        | RouteState::Maintenance
        | RouteState::PortClosed => {}
    }
}
