//! Computes the routes and backends of one service.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use swarm_api::ingress::route::effective_routes;
use swarm_api::service::canary::traffic_split;
use swarm_api::{
    HttpBackend, HttpBasicAuth, HttpForwardAuth, HttpServiceAssignment, Secret, Service,
    SiteAuthority, Task,
};
use swarm_raft_store::View;
use swarm_spec::route::AuthResolver;

use super::site;
use crate::assignments::endpoint::{is_last_resort, is_open_but_unready, is_ready};

/// Resolves the references of routes in one view.
pub(super) struct Resolver<'a> {
    view: &'a View,
    /// Built on first use, because it indexes all services.
    auth: OnceCell<AuthResolver<'a>>,
    site_authority: OnceCell<SiteAuthority>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(view: &'a View) -> Self {
        Self { view, auth: OnceCell::new(), site_authority: OnceCell::new() }
    }

    pub(super) fn assignment(&self, service: &Service) -> HttpServiceAssignment {
        let mut routes = effective_routes(service).to_vec();
        super::identity_headers::remove_forged(&mut routes);
        for middleware in routes.iter_mut().filter_map(|route| route.middleware.as_mut()) {
            if let Some(auth) = &mut middleware.basic_auth {
                add_secret_users(self.view, auth);
            }
            if let Some(auth) = &mut middleware.forward_auth {
                self.set_target(service, auth);
            }
            site::close_for_older_proxies(middleware);
        }

        let is_site = routes.iter().any(|route| route.sign_in().is_some());
        let site_authority =
            is_site.then(|| self.site_authority.get_or_init(|| site::authority(self.view)).clone());

        let mut backends = backends(self.view, service);
        if backends.is_empty() {
            backends = select_backends(self.view, service, is_open_but_unready);
        }
        if backends.is_empty() {
            backends = select_backends(self.view, service, is_last_resort);
        }

        HttpServiceAssignment {
            service_id: service.id.clone(),
            service_name: service.spec_name().to_owned(),
            routes,
            backends,
            split: traffic_split(service),
            wakeable: service.is_wakeable(),
            site_authority,
            digest: 0,
        }
    }

    /// Sets the service and port that the address of `auth` resolves to. If it does not resolve,
    /// the target is left empty, and the proxy denies the requests.
    fn set_target(&self, service: &Service, auth: &mut HttpForwardAuth) {
        let resolver = self.auth.get_or_init(|| AuthResolver::new(self.view.all::<Service>()));
        let target = resolver.resolve(service, &auth.address);
        auth.service_id =
            target.as_ref().map(|target| target.service.id.clone()).unwrap_or_default();
        auth.port = target.map_or(0, |target| target.port);
    }
}

/// Returns whether the change of a service can affect the target that a forward authentication
/// address resolves to.
pub(super) fn reference_may_differ(old: Option<&Service>, new: Option<&Service>) -> bool {
    let (Some(old), Some(new)) = (old, new) else { return true };
    old.spec != new.spec || effective_routes(old) != effective_routes(new)
}

/// Returns whether a route refers to a secret with users, to another service or to people.
pub(super) fn has_references(assignment: &HttpServiceAssignment) -> bool {
    assignment.routes.iter().filter_map(|route| route.middleware.as_ref()).any(|middleware| {
        middleware.forward_auth.is_some()
            || middleware.sign_in.is_some()
            || middleware.basic_auth.as_ref().is_some_and(|auth| !auth.secret.is_empty())
    })
}

/// Adds the lines of the referenced secret. A missing secret adds no users, so their requests are
/// denied.
fn add_secret_users(view: &View, auth: &mut HttpBasicAuth) {
    if auth.secret.is_empty() {
        return;
    }
    let secret = view.by_name::<Secret>(&auth.secret);
    let Some(spec) = secret.and_then(|secret| secret.spec.as_ref()) else { return };

    let text = swarm_text::decode_lossy(&spec.data);
    let lines = text.lines().map(str::trim).filter(|l| !l.is_empty() && !l.starts_with('#'));
    auth.users.extend(lines.map(str::to_owned));
}

/// Returns the ready tasks in the ingress network, ordered by ID.
pub fn backends(view: &View, service: &Service) -> Vec<HttpBackend> {
    select_backends(view, service, is_ready)
}

fn select_backends(
    view: &View,
    service: &Service,
    is_selected: fn(&View, &Task) -> bool,
) -> Vec<HttpBackend> {
    // When a service goes to sleep, the orchestrator removes its tasks only in the next commit. A
    // request that arrives in between must wait for a new task, not reach one that is stopping.
    if service.is_sleeping() {
        return Vec::new();
    }
    let Some(ingress) = view.ingress_network() else { return Vec::new() };

    let mut backends = Vec::new();
    for task in view.tasks_by_service(service.id()).filter(|task| is_selected(view, task)) {
        // Skip a canary task that was superseded or rolled back. The proxy would count it as a
        // stable task, and send it requests until it is shut down.
        if task.canary && !service.is_current_task(task) {
            continue;
        }

        let Some(attachment) = task.networks.iter().find(|a| a.network_id == ingress.id) else {
            continue;
        };
        // Drop the prefix length, if the address has one.
        let address = attachment.address.split('/').next().unwrap_or_default();
        if address.is_empty() || attachment.detaching || !task.has_link(attachment) {
            continue;
        }

        backends.push(HttpBackend {
            task_id: task.id.clone(),
            address: address.to_owned(),
            spec_version: task.spec_version,
            port_overrides: port_overrides(service, task),
        });
    }

    backends.sort_by(|a, b| a.task_id.cmp(&b.task_id));
    backends
}

/// Returns the ports on which an old `task` still listens during an update, keyed by the new port
/// of the route. For example, if a route changes from port 80 to 8080, the old tasks get the entry
/// `8080 => 80`.
///
/// If routes that now share a port had different ports before, that port has no entry, because one
/// route could then expose the port of another.
fn port_overrides(service: &Service, task: &Task) -> BTreeMap<u32, u32> {
    let has_previous_spec = task.spec_version == service.previous_spec_version
        && task.spec_version != service.spec_version;
    let previous = match &service.previous_spec {
        Some(previous) if has_previous_spec => previous,
        _ => return BTreeMap::new(),
    };

    let mut ports = BTreeMap::new();
    for route in effective_routes(service) {
        let old_route = previous
            .routes
            .iter()
            .find(|old| old.matches_same_requests(route) && old.protocol == route.protocol);
        let old_port = old_route.map_or(route.port, |old| old.port);

        // If routes disagree about the previous port, map the port to itself, which is no override.
        let mapped = ports.entry(route.port).or_insert(old_port);
        if *mapped != old_port {
            *mapped = route.port;
        }
    }

    ports.retain(|new, old| *new != *old);
    ports
}
