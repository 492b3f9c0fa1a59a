//! Gives the routes of a clone their own hostnames, and removes all others. Pure.

use std::collections::{BTreeMap, BTreeSet};

use swarm_access::error::ApiError;
use swarm_api::service::readiness::{self, ContainerPort};
use swarm_api::service_spec::Mode;
use swarm_api::{CloneHost, HttpSignIn, ReplicatedMode, RouteScheme, Service, ServiceSpec};

use super::isolation::{Isolation, Remedy, Removed};

/// Maximum number of ports that replace the routes and published ports in a task's readiness check.
const MAX_READY_PORTS: usize = 16;

/// Replaces the hostnames of the routes in `specs`. Fails for an entry of `hosts` that selects none.
pub fn map_hosts(specs: &mut [&mut ServiceSpec], hosts: &[CloneHost]) -> Result<(), ApiError> {
    let routes = specs.iter().flat_map(|spec| &spec.routes);
    let declared: BTreeSet<String> = routes.map(|route| route.host.to_ascii_lowercase()).collect();

    let mut mapping: BTreeMap<&str, &str> = BTreeMap::new();
    for CloneHost { original, host } in hosts {
        let selected = match original.as_str() {
            "" => declared.get(host).or(declared.first().filter(|_| declared.len() == 1)),
            original => declared.get(original),
        };
        let Some(selected) = selected else { return Err(no_match(host, &declared)) };
        if mapping.insert(selected, host).is_some() {
            return Err(ApiError::Invalid(format!("hostname {selected} has two replacements")));
        }
    }

    for route in specs.iter_mut().flat_map(|spec| &mut spec.routes) {
        let old = route.host.to_ascii_lowercase();
        if let Some(new) = mapping.get(old.as_str()).filter(|new| **new != old) {
            (*new).clone_into(&mut route.host);
            // The certificate in a secret is for the old hostname.
            route.certificate.take_if(|certificate| !certificate.secret.is_empty());
        }
    }
    Ok(())
}

fn no_match(host: &str, declared: &BTreeSet<String>) -> ApiError {
    if declared.is_empty() {
        return ApiError::Invalid(format!("the stack has no route that {host} could serve"));
    }
    let names = Vec::from_iter(declared.iter().map(String::as_str)).join(", ");
    ApiError::Invalid(format!(
        "select the hostname that {host} replaces with --host OLD={host}, where OLD is one of {names}"
    ))
}

/// Removes the routes of other hostnames than the clone's, and protects the remaining ones.
pub fn isolate(isolation: &Isolation<'_>, spec: &mut ServiceSpec) -> Vec<Removed> {
    let mut removed = Vec::new();
    for route in spec.routes.extract_if(.., |route| !isolation.hosts.contains(route.host.as_str()))
    {
        let setting = match route.host.as_str() {
            "" => "routes for all hostnames".to_owned(),
            host => format!("routes for {host}"),
        };
        removed.push(Removed { setting, remedy: Remedy::Host });
    }

    for route in spec.routes.iter_mut().filter(|_| isolation.requires_sign_in) {
        let middleware = route.middleware.get_or_insert_default();
        if middleware.sign_in.is_none() {
            middleware.sign_in = Some(HttpSignIn::default());
            removed.push(Removed::always("routes without sign-in"));
        }
        if matches!(route.scheme(), RouteScheme::Http | RouteScheme::Both) {
            route.set_scheme(RouteScheme::Redirect);
        }
    }
    removed
}

/// Adapts `spec`, which has lost all routes or ports of `before`, to getting no requests.
pub fn compensate(spec: &mut ServiceSpec, before: &ServiceSpec) {
    if spec.routes.is_empty() {
        spec.canary = None;
        let needs_requests =
            spec.autoscale.take_if(|rule| rule.min == 0 || rule.requests_per_second > 0);
        if let Some(rule) = needs_requests {
            spec.mode = Some(Mode::Replicated(ReplicatedMode { replicas: rule.min.max(1) }));
        }
    }

    // A deployment of the source would fail if these ports or routes are dead, so the clone's must too.
    let original = Service { spec: Some(before.clone()), ..Service::default() };
    let ports = original.public_ports();
    if ports.is_empty() || !spec.routes.is_empty() {
        return;
    }

    let labels = &mut spec.task.get_or_insert_default().container.get_or_insert_default().labels;
    let ports: Vec<String> =
        ports.iter().take(MAX_READY_PORTS).map(ContainerPort::to_string).collect();
    labels.entry(readiness::LABEL.to_owned()).or_insert_with(|| ports.join(","));
    if let Some(request) = original.readiness_check().requests.first() {
        labels.insert(readiness::URL_LABEL.to_owned(), request.url());
    }
}
