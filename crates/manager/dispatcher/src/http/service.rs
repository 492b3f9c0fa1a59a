//! Computes the routes and backends of one service.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use swarm_api::canary::traffic_split;
use swarm_api::route::effective_routes;
use swarm_api::{
    HttpBackend, HttpBasicAuth, HttpForwardAuth, HttpRoute, HttpServiceAssignment, Secret, Service,
    Task,
};
use swarm_raft_store::View;
use swarm_spec::route::AuthResolver;

use crate::endpoint::{ingress_network, is_ready};

/// Resolves the references of routes in one view.
pub(super) struct Resolver<'a> {
    view: &'a View,
    /// Built on first use, because it indexes all services.
    auth: OnceCell<AuthResolver<'a>>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(view: &'a View) -> Self {
        Self { view, auth: OnceCell::new() }
    }

    pub(super) fn assignment(&self, service: &Service) -> HttpServiceAssignment {
        let mut routes = effective_routes(service).to_vec();
        for middleware in routes.iter_mut().filter_map(|route| route.middleware.as_mut()) {
            middleware.basic_auth.iter_mut().for_each(|auth| add_secret_users(self.view, auth));
            middleware.forward_auth.iter_mut().for_each(|auth| self.set_target(service, auth));
        }
        HttpServiceAssignment {
            service_id: service.id.clone(),
            service_name: service.spec_name().to_owned(),
            routes,
            backends: backends(self.view, service),
            split: traffic_split(service),
            wakeable: service.is_wakeable(),
        }
    }

    /// An address that does not resolve has no target, so the requests are denied.
    fn set_target(&self, service: &Service, auth: &mut HttpForwardAuth) {
        let resolver = self.auth.get_or_init(|| AuthResolver::new(self.view.all::<Service>()));
        let target = resolver.resolve(service, &auth.address);
        (auth.service_id, auth.port) =
            target.map(|target| (target.service.id.clone(), target.port)).unwrap_or_default();
    }
}

/// Returns whether the change of a service can affect the target that a forward authentication address resolves to.
pub(super) fn reference_may_differ(old: Option<&Service>, new: Option<&Service>) -> bool {
    let Some((old, new)) = old.zip(new) else { return true };
    old.spec != new.spec || effective_routes(old) != effective_routes(new)
}

/// Returns whether a route refers to a secret with users or to another service.
pub(super) fn has_references(assignment: &HttpServiceAssignment) -> bool {
    assignment.routes.iter().filter_map(|route| route.middleware.as_ref()).any(|middleware| {
        middleware.forward_auth.is_some()
            || middleware.basic_auth.as_ref().is_some_and(|auth| !auth.secret.is_empty())
    })
}

/// Adds the lines of the referenced secret. A missing secret adds no users, so their requests are denied.
fn add_secret_users(view: &View, auth: &mut HttpBasicAuth) {
    let secret = view.by_name::<Secret>(&auth.secret).filter(|_| !auth.secret.is_empty());
    let Some(spec) = secret.and_then(|secret| secret.spec.as_ref()) else { return };
    let text = String::from_utf8_lossy(&spec.data);
    let lines = text.lines().map(str::trim).filter(|l| !l.is_empty() && !l.starts_with('#'));
    auth.users.extend(lines.map(str::to_owned));
}

/// Returns the ready tasks in the ingress network, ordered by ID.
pub fn backends(view: &View, service: &Service) -> Vec<HttpBackend> {
    // The reconciler removes the tasks one commit later. Requests must wait for the next task from now on.
    if service.is_sleeping() {
        return Vec::new();
    }
    let Some(ingress) = ingress_network(view) else { return Vec::new() };
    let backend = |task: &Task| {
        let attachment = task.networks.iter().find(|a| a.network_id == ingress.id)?;
        let address = attachment.address.split('/').next().unwrap_or_default();
        (!address.is_empty() && !attachment.detaching).then(|| HttpBackend {
            task_id: task.id.clone(),
            address: address.to_owned(),
            spec_version: task.spec_version,
            port_overrides: port_overrides(service, task),
        })
    };
    let ready = view.tasks_by_service(&service.id).filter(|task| is_ready(view, task));
    // A canary task that was superseded or rolled back would receive the share of the stable tasks until it is shut down.
    let ready = ready.filter(|task| !task.canary || service.is_current_task(task));
    let mut backends: Vec<_> = ready.filter_map(backend).collect();
    backends.sort_by(|a, b| a.task_id.cmp(&b.task_id));
    backends
}

/// Maps the ports that the last update has changed to their previous values, if that update replaces `task`. A port is not
/// mapped if its routes had different ports, because a route could otherwise expose the port of another.
fn port_overrides(service: &Service, task: &Task) -> BTreeMap<u32, u32> {
    let is_replaced = task.spec_version == service.previous_spec_version
        && task.spec_version != service.spec_version;
    let Some(previous) = service.previous_spec.as_ref().filter(|_| is_replaced) else {
        return BTreeMap::new();
    };
    let previous_port = |route: &HttpRoute| {
        let is_same =
            |old: &&HttpRoute| old.matches_same_requests(route) && old.protocol == route.protocol;
        previous.routes.iter().find(is_same).map_or(route.port, |old| old.port)
    };
    let mut ports = BTreeMap::new();
    for route in effective_routes(service) {
        let old = previous_port(route);
        if *ports.entry(route.port).or_insert(old) != old {
            ports.insert(route.port, route.port);
        }
    }
    ports.retain(|new, old| *new != *old);
    ports
}
