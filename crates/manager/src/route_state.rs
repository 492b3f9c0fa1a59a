//! State that the managers derive from the routes of all services and store in each service.

use std::collections::BTreeSet;

use swarm_api::object::Stored;
use swarm_api::route::{AuthResolver, effective_routes};
use swarm_api::{HttpRoute, Service};

/// Returns copies of the services whose [`Service::auth_target`] is outdated, with the correct value.
pub(crate) fn update_auth_targets(services: &[&Service]) -> Vec<Service> {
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

/// Starts a new spec version if the tasks of `before` must be replaced to join the ingress network. Returns whether it did.
pub(crate) fn replace_unattached_tasks(before: &Service, after: &mut Service) -> bool {
    let must_attach = after.needs_ingress_network() && !before.needs_ingress_network();
    if !must_attach || after.spec_version != before.spec_version {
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
