//! State that the managers derive from the routes of all services and store in each service.
//!
//! The rules are pure. Both API writes and automatic rollbacks apply them, in the transaction that
//! changes the spec.
#![forbid(unsafe_code)]

mod traefik;

use std::cell::LazyCell;
use std::collections::BTreeSet;

use prost::Message;
use swarm_api::ingress::route::{MAX_ROUTE_BYTES_PER_SERVICE, effective_routes};
use swarm_api::object::Stored;
use swarm_api::stack::policy::grant_command;
use swarm_api::stack::stack_of;
use swarm_api::{HttpRoute, HttpSettings, LabelRoutes, Service, ServiceSpec};
use swarm_spec::permission::{Need, route_need};
use swarm_spec::route::{AuthResolver, unroutable_reason};

use self::traefik::Translator;
pub use self::traefik::{CONFIG_FILE_LABEL, IGNORE, has_routers, has_unread_config};

/// The state of a service before and after a change. `None` means that it does not exist.
pub type ServiceChange<'a> = (Option<&'a Service>, Option<&'a Service>);

/// Returns whether `change` can affect the derived state. A change of the replica count cannot.
pub fn is_affected_by((old, new): ServiceChange<'_>) -> bool {
    let (Some(old), Some(new)) = (old, new) else { return true };

    old.label_routes != new.label_routes
        || old.auth_target != new.auth_target
        || old.restrictions != new.restrictions
        || previous_routes(old) != previous_routes(new)
        || is_job(old) != is_job(new)
        || spec_without_mode(old) != spec_without_mode(new)
}

fn previous_routes(service: &Service) -> &[HttpRoute] {
    service.previous_spec.as_ref().map_or(&[], |spec| &spec.routes)
}

fn is_job(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(ServiceSpec::is_job)
}

fn spec_without_mode(service: &Service) -> ServiceSpec {
    ServiceSpec { mode: None, ..service.spec.clone().unwrap_or_default() }
}

/// Translates the Traefik labels that `changes` can affect, or those of all `services` if it is
/// `None`. Returns copies of the services whose [`Service::label_routes`] is outdated, with the
/// correct value.
pub fn update_label_routes(
    services: &[&Service],
    settings: &HttpSettings,
    changes: Option<&[ServiceChange<'_>]>,
) -> Vec<Service> {
    let is_enabled = settings.traefik_labels;
    let candidates: Vec<&Service> = match changes {
        Some(_) if !is_enabled => return Vec::new(),
        Some(changes) if !changes.iter().any(|change| affects_others(*change, settings)) => {
            changes.iter().filter_map(|(_, new)| *new).collect()
        }
        _ => services.to_vec(),
    };

    let translator = is_enabled.then(|| Translator::new(services, settings));
    let mut updated = Vec::new();
    for service in candidates {
        let translated = translator.as_ref().and_then(|translator| translator.translate(service));
        let label_routes = translated.map(|labels| admissible(service, labels));
        if label_routes != service.label_routes {
            updated.push(Service { label_routes, ..service.clone() });
        }
    }
    updated
}

/// Returns whether a change can affect the label routes of other services.
fn affects_others((old, new): ServiceChange<'_>, settings: &HttpSettings) -> bool {
    if let (Some(old), Some(new)) = (old, new)
        && old.spec == new.spec
        && old.restrictions == new.restrictions
    {
        return false;
    }
    old.into_iter().chain(new).any(|service| traefik::affects_others(service, settings))
}

/// Returns the Traefik service whose restrictions `changes` remove along with it, while labels
/// still define routes.
pub fn lost_restrictions<'a>(
    services: &[&Service],
    settings: &HttpSettings,
    changes: &[ServiceChange<'a>],
) -> Option<&'a Service> {
    if !settings.traefik_labels {
        return None;
    }
    let mut previous = changes.iter().filter_map(|(old, _)| *old);
    let restricting =
        previous.find(|old| traefik::restricts_access(old, settings) == Some(true))?;

    let still_runs_traefik =
        services.iter().any(|service| traefik::restricts_access(service, settings).is_some());
    let has_label_routes = services
        .iter()
        .filter_map(|service| service.label_routes.as_ref())
        .any(|labels| !labels.routes.is_empty());
    (!still_runs_traefik && has_label_routes).then_some(restricting)
}

/// Replaces the routes that `service` may not have with warnings. Labels can precede the setting
/// that activates them, so the managers could not reject them when they were written.
fn admissible(service: &Service, mut labels: LabelRoutes) -> LabelRoutes {
    let bytes: usize = labels.routes.iter().map(Message::encoded_len).sum();
    let too_large = (bytes > MAX_ROUTE_BYTES_PER_SERVICE).then_some("the routes are too large");
    let reason = service.spec.as_ref().and_then(unroutable_reason).or(too_large);
    if let Some(reason) = reason
        && !labels.routes.is_empty()
    {
        labels.routes.clear();
        labels.warnings.push(format!("the Traefik labels define no routes: {reason}"));
    }

    let Some(policy) = &service.restrictions else { return labels };
    for route in std::mem::take(&mut labels.routes) {
        let Need { permission, setting } = route_need(&route);
        if policy.permits(&permission) {
            labels.routes.push(route);
            continue;
        }

        let command = grant_command(stack_of(service), &[permission]);
        let warning = format!("{setting} is ignored: an admin can allow it with '{command}'");
        if !labels.warnings.contains(&warning) {
            labels.warnings.push(warning);
        }
    }
    labels
}

/// Returns copies of the services whose [`Service::auth_target`] is outdated, with the correct
/// value.
pub fn update_auth_targets(services: &[&Service]) -> Vec<Service> {
    // Most clusters have no forward authentication and never need the index.
    let resolver = LazyCell::new(|| AuthResolver::new(services.iter().copied()));
    let mut required = BTreeSet::new();
    let mut retained = BTreeSet::new();
    for service in services {
        required.extend(auth_target_ids(&resolver, service, effective_routes(service)));
        // An automatic rollback may restore the previous routes, so their targets keep the flag.
        retained.extend(auth_target_ids(&resolver, service, previous_routes(service)));
    }

    let mut updated = Vec::new();
    for &service in services {
        let id = service.id.as_str();
        let auth_target = required.contains(id) || (service.auth_target && retained.contains(id));
        if auth_target != service.auth_target {
            updated.push(Service { auth_target, ..service.clone() });
        }
    }
    updated
}

/// Returns the IDs of the services that authorize the requests of `routes`.
fn auth_target_ids<'a>(
    resolver: &LazyCell<AuthResolver<'a>, impl FnOnce() -> AuthResolver<'a>>,
    service: &Service,
    routes: &[HttpRoute],
) -> Vec<&'a str> {
    let mut ids = Vec::new();
    for auth in routes.iter().filter_map(HttpRoute::forward_auth) {
        if let Ok(target) = resolver.resolve(service, &auth.address) {
            ids.push(target.service.id.as_str());
        }
    }
    ids
}

/// Starts a new spec version if the tasks of `before` must be replaced to pass their ports to the
/// ingress, or to take them back. Returns whether it did.
pub fn replace_tasks_for_ports(before: &Service, after: &mut Service) -> bool {
    let must_attach = after.has_ingress_ports() && !before.has_ingress_ports();
    let has_other_ports = after.spec == before.spec && after.ports() != before.ports();
    if !(must_attach || has_other_ports) || after.spec_version != before.spec_version {
        return false;
    }

    after.spec_version = before.version();
    after.dependents_restarted_version = Some(after.spec_version);

    // The previous spec is unrelated to this rollout, so a failure must not restore it.
    if after.spec == before.spec && !before.is_updating() {
        after.dependency_restart_version = Some(after.spec_version);
    }
    true
}

#[cfg(test)]
mod tests {
    use swarm_api::ReplicatedMode;
    use swarm_api::service_spec::Mode;

    use super::*;

    #[test]
    fn scaling_does_not_affect_the_derived_state() {
        let service = |replicas, route_count| {
            let mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
            let routes = vec![HttpRoute::default(); route_count];
            let spec = Some(ServiceSpec { mode, routes, ..ServiceSpec::default() });
            Service { spec, ..Service::default() }
        };
        let old = service(1, 1);
        assert!(!is_affected_by((Some(&old), Some(&service(2, 1)))));
        assert!(is_affected_by((Some(&old), Some(&service(1, 0)))));
        assert!(is_affected_by((Some(&old), None)));
        let with_previous = Service { previous_spec: old.spec.clone(), ..old.clone() };
        assert!(is_affected_by((Some(&with_previous), Some(&old))), "it may release a target");
    }
}
