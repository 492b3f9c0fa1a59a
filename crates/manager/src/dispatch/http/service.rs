//! Computes the routes and backends of one service.

use std::collections::BTreeSet;

use swarm_api::{
    HttpBackend, HttpBasicAuth, HttpRoute, HttpServiceAssignment, Secret, Service, Task,
};
use swarm_raft_store::View;

use crate::dispatch::endpoint::{ingress_network, is_ready};

fn effective_routes(service: &Service) -> &[HttpRoute] {
    service.spec.as_ref().map_or(&[][..], |spec| &spec.routes)
}

pub(super) fn is_routed(service: &Service) -> bool {
    !effective_routes(service).is_empty()
}

/// Returns whether the change of a service can affect the target that a forward authentication address resolves to.
pub(super) fn reference_may_differ(old: Option<&Service>, new: Option<&Service>) -> bool {
    let Some((old, new)) = old.zip(new) else { return true };
    old.spec != new.spec || effective_routes(old) != effective_routes(new)
}

pub(super) fn assignment(view: &View, service: &Service) -> HttpServiceAssignment {
    let mut routes = effective_routes(service).to_vec();
    for middleware in routes.iter_mut().filter_map(|route| route.middleware.as_mut()) {
        if let Some(auth) = &mut middleware.basic_auth {
            add_secret_users(view, auth);
        }
        if let Some(auth) = &mut middleware.forward_auth {
            (auth.service_id, auth.port) = Default::default();
        }
    }
    HttpServiceAssignment {
        service_id: service.id.clone(),
        service_name: service.spec_name().to_owned(),
        routes,
        backends: backends(view, service),
        wakeable: service.is_wakeable(),
        ..HttpServiceAssignment::default()
    }
}

/// Returns the IDs of the forward authentication targets, or `None` if no route refers to another object.
pub(super) fn referenced_targets(assignment: &HttpServiceAssignment) -> Option<BTreeSet<String>> {
    let chains = || assignment.routes.iter().filter_map(|route| route.middleware.as_ref());
    let forwarded = || chains().filter_map(|chain| chain.forward_auth.as_ref());
    let uses_secret = chains().flat_map(|chain| &chain.basic_auth).any(|a| !a.secret.is_empty());
    let targets = forwarded().map(|auth| auth.service_id.clone()).filter(|id| !id.is_empty());
    (uses_secret || forwarded().next().is_some()).then(|| targets.collect())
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
fn backends(view: &View, service: &Service) -> Vec<HttpBackend> {
    let Some(ingress) = ingress_network(view) else { return Vec::new() };
    let backend = |task: &Task| {
        let attachment = task.networks.iter().find(|a| a.network_id == ingress.id)?;
        let address = attachment.address.split('/').next().unwrap_or_default();
        (!address.is_empty() && !attachment.detaching).then(|| HttpBackend {
            task_id: task.id.clone(),
            address: address.to_owned(),
            spec_version: task.spec_version,
        })
    };
    let ready = view.tasks_by_service(&service.id).filter(|task| is_ready(view, task));
    // A canary task that was superseded or rolled back would receive the share of the stable tasks until it is shut down.
    let ready = ready.filter(|task| !task.canary || service.is_current_task(task));
    let mut backends: Vec<_> = ready.filter_map(backend).collect();
    backends.sort_by(|a, b| a.task_id.cmp(&b.task_id));
    backends
}
