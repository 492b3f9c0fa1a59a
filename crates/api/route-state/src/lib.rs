//! State that the managers derive from the routes of all services and store in each service.
//!
//! The rules are pure. Both API writes and automatic rollbacks apply them, in the transaction that
//! changes the spec.
#![forbid(unsafe_code)]

mod traefik;

use std::collections::BTreeSet;

use prost::Message;
use swarm_api::object::Stored;
use swarm_api::route::{MAX_ROUTE_BYTES_PER_SERVICE, effective_routes};
use swarm_api::{HttpRoute, HttpSettings, LabelRoutes, Service, ServiceSpec};
use swarm_spec::grant::route_grant;
use swarm_spec::route::{AuthResolver, unroutable_reason};

use self::traefik::Translator;
pub use self::traefik::has_routers;

/// The state of a service before and after a change. `None` means that it does not exist.
pub type ServiceChange<'a> = (Option<&'a Service>, Option<&'a Service>);

/// Returns whether `change` can affect the derived state. A change of the replica count cannot.
pub fn is_affected_by((old, new): ServiceChange<'_>) -> bool {
    let Some((old, new)) = old.zip(new) else { return true };
    let inputs = |service: &Service| {
        let spec = service.spec.clone().unwrap_or_default();
        let previous_routes = service.previous_spec.as_ref().map(|spec| spec.routes.clone());
        let flags = (spec.is_job(), service.dns_scope.is_some(), service.auth_target);
        (flags, ServiceSpec { mode: None, ..spec }, previous_routes.unwrap_or_default())
    };
    old.label_routes != new.label_routes || inputs(old) != inputs(new)
}

/// Translates the Traefik labels that `changes` can affect, or those of all `services` if it is `None`. Returns copies of the
/// services whose [`Service::label_routes`] is outdated, with the correct value.
pub fn update_label_routes(
    services: &[&Service],
    settings: &HttpSettings,
    changes: Option<&[ServiceChange<'_>]>,
) -> Vec<Service> {
    let is_enabled = settings.traefik_labels;
    let affects_others = |&(old, new): &ServiceChange<'_>| {
        let is_same = old.zip(new).is_some_and(|(old, new)| {
            old.spec == new.spec && old.dns_scope.is_some() == new.dns_scope.is_some()
        });
        !is_same
            && old.into_iter().chain(new).any(|service| traefik::affects_others(service, settings))
    };
    let outdated: Vec<&Service> = match changes {
        Some(_) if !is_enabled => return Vec::new(),
        Some(changes) if !changes.iter().any(affects_others) => {
            changes.iter().filter_map(|(_, new)| *new).collect()
        }
        _ => services.to_vec(),
    };
    let translator = is_enabled.then(|| Translator::new(services, settings));
    let update = |service: &Service| {
        let label_routes = translator.as_ref().and_then(|translator| translator.translate(service));
        let label_routes = label_routes.map(|translated| admissible(service, translated));
        (label_routes != service.label_routes).then(|| Service { label_routes, ..service.clone() })
    };
    outdated.into_iter().filter_map(update).collect()
}

/// Returns the Traefik service whose restrictions `changes` remove along with it, while labels still define routes.
pub fn lost_restrictions<'a>(
    services: &[&Service],
    settings: &HttpSettings,
    changes: &[ServiceChange<'a>],
) -> Option<&'a Service> {
    let restricts = |service: &Service| traefik::restricts_access(service, settings);
    let mut previous = changes.iter().filter_map(|(old, _)| *old);
    let lost = previous.find(|old| settings.traefik_labels && restricts(old) == Some(true))?;
    let has_routes = |s: &&Service| s.label_routes.iter().any(|labels| !labels.routes.is_empty());
    let has_instance = services.iter().any(|service| restricts(service).is_some());
    (!has_instance && services.iter().any(has_routes)).then_some(lost)
}

/// Replaces the routes that `service` may not have with warnings. Labels can precede the setting that activates them, so the
/// managers could not reject them when they were written.
fn admissible(service: &Service, mut labels: LabelRoutes) -> LabelRoutes {
    let bytes: usize = labels.routes.iter().map(Message::encoded_len).sum();
    let too_large = (bytes > MAX_ROUTE_BYTES_PER_SERVICE).then_some("the routes are too large");
    let reason = service.spec.as_ref().and_then(unroutable_reason).or(too_large);
    if let Some(reason) = reason.filter(|_| !labels.routes.is_empty()) {
        labels.routes.clear();
        labels.warnings.push(format!("the Traefik labels define no routes: {reason}"));
    }
    let granted: Vec<_> = effective_routes(service).iter().filter_map(route_grant).collect();
    let LabelRoutes { routes, warnings, .. } = &mut labels;
    routes.retain(|route| {
        let missing = route_grant(route).filter(|grant| !granted.contains(grant));
        let missing = missing.filter(|_| service.dns_scope.is_some());
        warnings.extend(missing.iter().map(|grant| {
            format!("{grant} is ignored in an operator's service: an admin must add it to the spec")
        }));
        missing.is_none()
    });
    labels
}

/// Returns copies of the services whose [`Service::auth_target`] is outdated, with the correct value.
pub fn update_auth_targets(services: &[&Service]) -> Vec<Service> {
    let mut resolver = None;
    let (mut required, mut retained) = (BTreeSet::new(), BTreeSet::new());
    for service in services {
        // An automatic rollback may restore the previous routes.
        let previous = service.previous_spec.as_ref().map_or(&[][..], |spec| &spec.routes);
        for (routes, ids) in [(effective_routes(service), &mut required), (previous, &mut retained)]
        {
            for auth in routes.iter().filter_map(HttpRoute::forward_auth) {
                let resolver =
                    resolver.get_or_insert_with(|| AuthResolver::new(services.iter().copied()));
                let target = resolver.resolve(service, &auth.address).ok();
                ids.extend(target.map(|target| target.service.id.as_str()));
            }
        }
    }
    let update = |service: &&Service| {
        let id = service.id.as_str();
        let auth_target = required.contains(id) || (service.auth_target && retained.contains(id));
        (auth_target != service.auth_target).then(|| Service { auth_target, ..(*service).clone() })
    };
    services.iter().filter_map(update).collect()
}

/// Starts a new spec version if the tasks of `before` must be replaced to join the ingress network, or to pass their ports
/// to the ingress or take them back. Returns whether it did.
pub fn replace_unattached_tasks(before: &Service, after: &mut Service) -> bool {
    let must_attach = after.needs_ingress_network() && !before.needs_ingress_network();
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
