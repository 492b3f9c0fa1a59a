//! Authorizes the routes of an operator's service. `control::route` checks their references.

use swarm_access::error::ApiError;
use swarm_api::Service;
use swarm_api::object::Stored;
use swarm_api::route::effective_routes;
use swarm_spec::grant;

use super::{OperatorAuthorizer, missing_grant};

/// Returns whether the managers have changed only what they derive from the routes and labels of other services.
pub(super) fn is_derived_change(before: Option<&Service>, after: Option<&Service>) -> bool {
    let Some((before, after)) = before.zip(after) else { return false };
    let (label_routes, auth_target) = (after.label_routes.clone(), after.auth_target);
    (before.label_routes != label_routes || before.auth_target != auth_target)
        && Service { meta: after.meta, label_routes, auth_target, ..before.clone() } == *after
}

impl OperatorAuthorizer<'_> {
    /// Checks the effective routes, so that labels allow no more than the spec.
    pub(super) fn check_routes(
        &self,
        before: Option<&Service>,
        after: &Service,
    ) -> Result<(), ApiError> {
        let name = after.name();
        let (old, new) = (before.map_or(&[][..], effective_routes), effective_routes(after));
        let granted: Vec<_> = old.iter().filter_map(grant::route_grant).collect();
        let mut needed = new.iter().filter_map(grant::route_grant);
        if let Some(grant) =
            needed.find(|grant| !self.client.has_grant(grant.kind()) && !granted.contains(grant))
        {
            let reason = format!("service {name} requests {grant}");
            return Err(missing_grant(self.client, grant.kind(), &reason));
        }
        Ok(())
    }
}
