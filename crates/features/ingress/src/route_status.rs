//! Status of routes, for `ListRoutes`, `doctor` and the warnings about a service.

pub(crate) mod problems;

use std::cell::OnceCell;
use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::ingress::certificate;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::service::readiness::ContainerPort::Tcp;
use swarm_api::text::warning::{self, Code, Warning};
use swarm_api::time::UnixTime;
use swarm_api::{
    Certificate, Cluster, HttpBackend, HttpRoute, Node, RouteEndpoint, RouteState, RouteStatus,
    Service, Task,
};
use swarm_control::context::ControlContext;
use swarm_control::operator::ownership::stack_name;
use swarm_dispatcher::http_backends;
use swarm_raft_store::View;
use swarm_route_state::has_routers;
use swarm_rpc::{ListRoutesRequest, ListRoutesResponse};
use swarm_spec::route::{AuthResolver, redact_route};

use crate::route_admission::sites;

const IGNORED_LABEL: Code = Code("ignored-traefik-label");
const FORWARD_AUTH: Code = Code("forward-auth");
const PROXY: Code = Code("http-proxy");

/// Maximum number of nodes whose proxy errors are reported as warnings.
const MAX_PROXY_WARNINGS: usize = 5;
const NO_PROXY: &str = "no node matches the HTTP constraints, so no route is served";
const LABELS_IGNORED: &str = "the cluster ignores Traefik labels: to serve their routes in place \
    of Traefik, run 'swarmctl cluster update --traefik-labels'";

/// Computes the status of routes in one view.
struct Inspector<'a> {
    view: &'a View,
    /// Built on first use, because it indexes all services.
    resolver: OnceCell<AuthResolver<'a>>,
}

impl<'a> Inspector<'a> {
    fn new(view: &'a View) -> Self {
        Self { view, resolver: OnceCell::new() }
    }

    /// Returns why authentication admits no new client to `route`, if it does not.
    fn auth_problem(&self, service: &Service, route: &HttpRoute) -> Option<String> {
        if let Some(reason) = route.sign_in().and_then(|rule| sites::obstacle(self.view, rule)) {
            return Some(reason.to_owned());
        }

        let address = &route.forward_auth()?.address;
        let resolver = self.resolver.get_or_init(|| AuthResolver::new(self.view.all::<Service>()));
        let error = resolver.resolve(service, address).err()?;
        Some(format!("forward auth denies all requests: {error}"))
    }

    fn statuses(
        &self,
        service: &Service,
        now: UnixTime,
        include_endpoints: bool,
    ) -> Vec<RouteStatus> {
        let routes = effective_routes(service);
        if routes.is_empty() {
            return Vec::new();
        }

        let backends = http_backends(self.view, service);
        let mut endpoints = Vec::new();
        if include_endpoints {
            endpoints.extend(backends.iter().filter_map(|backend| self.endpoint(backend)));
        }

        let mut statuses = Vec::new();
        for route in routes {
            let problem = match route.disabled_reason() {
                Some(reason) => Some(reason.to_owned()),
                None => self.auth_problem(service, route),
            };

            let stored = self.view.by_name::<Certificate>(certificate::name(&route.host));
            let certificate = certificate::is_required(route)
                .then(|| stored.map(|stored| stored.status(now)).unwrap_or_default());

            let mut redacted = route.clone();
            redact_route(&mut redacted);

            statuses.push(RouteStatus {
                service_id: service.id.clone(),
                service_name: service.name().to_owned(),
                stack: stack_name(service).to_owned(),
                route: Some(redacted),
                from_labels: service.spec.as_ref().is_none_or(|spec| spec.routes.is_empty()),
                state: state(service, route, problem.is_some(), !backends.is_empty()).into(),
                endpoint_count: backends.len() as u64,
                endpoints: endpoints.clone(),
                certificate,
                warnings: problem.into_iter().collect(),
            });
        }
        statuses
    }

    fn endpoint(&self, backend: &HttpBackend) -> Option<RouteEndpoint> {
        let task = self.view.get::<Task>(backend.task_id())?;
        Some(RouteEndpoint {
            task_id: task.id.clone(),
            task_name: task.slot_name(),
            node_name: self.view.node_of(task).map_or("", Node::hostname).to_owned(),
            address: backend.address.clone(),
            canary: task.canary,
        })
    }
}

fn state(service: &Service, route: &HttpRoute, is_disabled: bool, has_tasks: bool) -> RouteState {
    if is_disabled {
        RouteState::Disabled
    } else if route.is_in_maintenance() {
        RouteState::Maintenance
    } else if has_tasks || route.always_redirects() {
        RouteState::Ready
    } else if service.is_sleeping() {
        RouteState::Sleeping
    } else {
        RouteState::NoEndpoints
    }
}

fn has_proxy_node(view: &View) -> bool {
    let settings = view.cluster().map(Cluster::http_settings).unwrap_or_default();
    settings.constraints.is_empty() || view.all::<Node>().any(|node| settings.selects(node))
}

/// Returns a warning for each domain that its constraints leave without a proxy node.
fn unserved_domains(view: &View) -> Vec<String> {
    let settings = view.cluster().map(Cluster::http_settings).unwrap_or_default();
    let mut domains: BTreeSet<&str> =
        settings.domain_constraints.iter().map(|entry| entry.domain.as_str()).collect();

    for node in view.all::<Node>().filter(|node| settings.selects(node)) {
        let excluded = settings.excluded_domains(node);
        domains.retain(|domain| excluded.contains(domain));
    }

    let warnings = domains.into_iter().map(|domain| {
        format!("no proxy node matches the constraints of {domain}, so its routes are not served")
    });
    warnings.collect()
}

/// Returns why some or all nodes do not serve the routes.
fn proxy_warnings(view: &View) -> Vec<String> {
    if !has_proxy_node(view) {
        return vec![NO_PROXY.to_owned()];
    }

    let warnings = view.all::<Node>().filter_map(|node| {
        let error = node.http_proxy_error()?;
        Some(format!("the HTTP proxy of node {} fails: {error}", node.trusted_name()))
    });
    warnings.take(MAX_PROXY_WARNINGS).collect()
}

/// Returns why a route that has endpoints responds with status 502, if its tasks do not listen.
fn closed_port_warning(view: &View, service: &Service, status: &RouteStatus) -> Option<String> {
    let port = status.route.as_ref()?.port;
    if status.state() != RouteState::Ready || !service.routed_ports().contains(&Tcp(port)) {
        return None;
    }

    // During an update, an old task receives the requests on the previous port of the route.
    let running = view
        .tasks_by_service(service.id())
        .filter(|task| service.is_current_task(task))
        .filter(|task| task.should_run() && task.state() == swarm_api::TaskState::Running);
    let sockets = running.filter_map(Task::listening).find(|sockets| sockets.rejects(Tcp(port)))?;
    let actual = sockets.describe();
    Some(format!("requests receive status 502: a task listens on {actual}, not on 0.0.0.0:{port}"))
}

fn label_warnings(service: &Service) -> &[String] {
    service.label_routes.as_ref().map_or(&[], |labels| &labels.warnings)
}

/// Returns the warnings about the Traefik labels of a service, each with the name of the service.
fn named_label_warnings(service: &Service) -> Vec<Warning> {
    // A service stores only a line for each label that it ignores, so the line identifies the label.
    let lines = label_warnings(service).iter();
    lines
        .map(|line| Warning::new(IGNORED_LABEL, line).of_service(service.name()).about(line))
        .collect()
}

/// Returns the problems of a route and its certificate. The reason that a Traefik router is
/// disabled is omitted if the warning about its labels repeats it.
fn route_warnings(service: &Service, status: &RouteStatus) -> Vec<String> {
    let labels = label_warnings(service);
    let mut warnings = status.warnings.clone();
    warnings.retain(|reason| !labels.iter().any(|warning| warning.ends_with(reason.as_str())));

    if let Some(certificate) = &status.certificate
        && !certificate.error.is_empty()
    {
        warnings.push(format!("certificate: {}", certificate.error));
    }
    warnings
}

/// Returns a hint for one service whose Traefik routers are ignored because the setting is off.
fn ignored_labels(view: &View) -> Option<String> {
    if view.cluster()?.http_settings().traefik_labels {
        return None;
    }

    let labeled = view.all::<Service>().filter(|service| has_routers(service));
    let name = labeled.map(Service::spec_name).min()?;
    Some(format!("service {name}: {LABELS_IGNORED}"))
}

/// Handles `ListRoutes`.
pub async fn list(
    context: &ControlContext,
    request: ListRoutesRequest,
) -> Result<ListRoutesResponse, ApiError> {
    let view = context.view().await?;
    let now = context.clock.now();
    let inspector = Inspector::new(&view);
    let of_proxies = proxy_warnings(&view);

    let selected: BTreeSet<&String> = request.service_ids.iter().collect();
    let mut services: Vec<&Service> = view.all().collect();
    services.retain(|service| selected.is_empty() || selected.contains(&service.id));
    services.sort_by_key(|service| service.name());

    let mut response = ListRoutesResponse::default();
    let mut of_labels = Vec::new();
    for service in services {
        for mut status in inspector.statuses(service, now, request.include_endpoints) {
            let name = status.route.as_ref().map(HttpRoute::name).unwrap_or_default();
            let mut own = route_warnings(service, &status);
            if let Some(warning) = closed_port_warning(&view, service, &status) {
                status.set_state(RouteState::PortClosed);
                own.push(warning);
            }
            response.warnings.extend(own.iter().map(|warning| format!("route {name}: {warning}")));
            status.warnings =
                [own.as_slice(), label_warnings(service), of_proxies.as_slice()].concat();
            response.routes.push(status);
        }
        of_labels.extend(named_label_warnings(service));
    }
    response.warnings.dedup();
    response.warnings.extend(warning::lines(&of_labels));

    if response.routes.is_empty() {
        // Only an empty list has the hint, because the labels may be meant for a Traefik instance.
        response.warnings.extend(ignored_labels(&view));
    } else {
        response.warnings.extend(of_proxies);
    }

    response.routes.sort_by_cached_key(|status| {
        status.route.as_ref().map(|route| (route.host.clone(), route.path.clone()))
    });
    response.settings = view.cluster().map(Cluster::http_settings);
    Ok(response)
}

/// Returns the warnings about the routes and Traefik labels of a service that was just written.
pub fn warnings(view: &View, service: &Service) -> Vec<Warning> {
    let inspector = Inspector::new(view);
    let routes = effective_routes(service);

    let mut warnings = named_label_warnings(service);
    for route in routes {
        if let Some(problem) = inspector.auth_problem(service, route) {
            let text = format!("route {}: {problem}", route.name());
            warnings.push(Warning::new(FORWARD_AUTH, text).about(route.name()));
        }
    }
    if !routes.is_empty() {
        warnings.extend(proxy_warnings(view).into_iter().map(|text| Warning::new(PROXY, text)));
    }
    warnings
}

/// Returns the warnings about the HTTP settings that an update of the cluster has changed.
pub fn settings_warnings(before: &View, after: &View) -> Vec<String> {
    let old = before.cluster().map(Cluster::http_settings).unwrap_or_default();
    let new = after.cluster().map(Cluster::http_settings).unwrap_or_default();

    let mut warnings = Vec::new();
    if new.constraints != old.constraints && !has_proxy_node(after) {
        warnings.push(NO_PROXY.to_owned());
    }
    if new.constraints != old.constraints || new.domain_constraints != old.domain_constraints {
        warnings.extend(unserved_domains(after));
    }
    if new.traefik_labels && !old.traefik_labels {
        let mut services: Vec<&Service> = after.all().collect();
        services.sort_by_key(|service| service.name());
        let of_labels: Vec<Warning> = services.into_iter().flat_map(named_label_warnings).collect();
        warnings.extend(warning::lines(&of_labels));
    }
    warnings
}
