//! Rejects a new route with sign-in that nobody could open. A route that exists stays closed if the
//! web UI or the provider is removed later.

use swarm_access::error::ApiError;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::{HttpRoute, HttpSignIn, Service};
use swarm_raft_store::View;

use super::Locate;

/// Checks the routes of the `changed` services, each with its state before the transaction.
pub fn check(
    view: &View,
    changed: &[(Option<&Service>, &Service)],
    locate: Locate<'_>,
) -> Result<(), ApiError> {
    for &(before, service) in changed {
        let old_routes = before.map_or(&[][..], effective_routes);
        for route in effective_routes(service) {
            let is_known =
                |old: &HttpRoute| old.host == route.host && old.sign_in() == route.sign_in();
            if let Some(reason) = route.sign_in().and_then(|rule| obstacle(view, rule))
                && !old_routes.iter().any(is_known)
            {
                let message =
                    format!("service {}: route {}: {reason}", service.name(), route.name());
                return Err(ApiError::Conflict(message).at(&locate(&service.id)));
            }
        }
    }
    Ok(())
}

/// Returns why nobody can sign in to a route with `rule`, and the remedy.
pub(crate) fn obstacle(view: &View, rule: &HttpSignIn) -> Option<&'static str> {
    if view.cluster().is_none_or(|cluster| cluster.remote_access().ui_url().is_none()) {
        return Some("sign-in needs the web UI: an admin must run 'swarmctl ui enable HOST'");
    }

    let has_only_groups = rule.users.is_empty() && !rule.groups.is_empty();
    (has_only_groups && view.provider_for_people().is_none()).then_some(
        "sign-in for groups needs an identity provider: an admin must add one with 'swarmctl sso \
         set'",
    )
}
