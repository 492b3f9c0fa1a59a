//! Rejects the changes that would make a site public which Traefik's configuration protects.

use swarm_access::error::ApiError;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::{Cluster, HttpRoute, Service};
use swarm_control::write::Locate;
use swarm_raft_store::Transaction;
use swarm_route_state::{CONFIG_FILE_LABEL, IGNORE, has_routers, has_unread_config};

/// Rejects an open route in a spec that replaces a protected one of the service's Traefik labels.
/// The labels would still show the protection, and no longer have any effect.
pub(super) fn check_converted_labels(
    changed: &[(Option<&Service>, &Service)],
    locate: Locate<'_>,
) -> Result<(), ApiError> {
    for (before, after) in changed {
        let Some(before) = before.filter(|before| has_label_routes(before)) else { continue };
        let Some(spec) = after.spec.as_ref().filter(|_| has_routers(after)) else { continue };

        let is_protected = |route: &HttpRoute| {
            let mut old = effective_routes(before).iter();
            old.any(|old| old.restricts_clients() && old.host == route.host)
        };
        let mut open = spec.routes.iter().filter(|route| !route.restricts_clients());
        if let Some(route) = open.find(|route| is_protected(route)) {
            let message = format!(
                "service {}: route {} would replace Traefik routers that restrict access: add the \
                 restriction to the route, or remove the labels of the routers",
                after.name(),
                route.name()
            );
            return Err(ApiError::Conflict(message).at(&locate(&after.id)));
        }
    }
    Ok(())
}

/// Rejects new label routes while the Traefik service has a configuration file, which may restrict
/// them, and a new such file while label routes exist. Routes that are already served remain.
pub(super) fn check_unread_config(tx: &Transaction) -> Result<(), ApiError> {
    let settings = tx.view().cluster().map(Cluster::http_settings).unwrap_or_default();
    if !settings.traefik_labels {
        return Ok(());
    }

    let is_unread = |service: &Service| has_unread_config(service, &settings);
    let begins = |condition: &dyn Fn(&Service) -> bool| {
        let mut changes = tx.changes::<Service>();
        changes
            .any(|(before, after)| after.is_some_and(condition) && !before.is_some_and(condition))
    };
    if !begins(&has_label_routes) && !begins(&is_unread) {
        return Ok(());
    }

    let services = || tx.view().all::<Service>();
    let Some(traefik) = services().find(|service| is_unread(service)) else { return Ok(()) };
    if !services().any(has_label_routes) {
        return Ok(());
    }
    Err(ApiError::Conflict(format!(
        "the cluster does not read the configuration file of the Traefik service {}, so the sites \
         that the file restricts would become public: move its restrictions to flags or labels, \
         and then give that service the label {CONFIG_FILE_LABEL}={IGNORE}",
        traefik.name()
    )))
}

fn has_label_routes(service: &Service) -> bool {
    service.label_routes.as_ref().is_some_and(|labels| !labels.routes.is_empty())
}
