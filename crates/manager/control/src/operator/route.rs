//! Authorizes the routes of an operator's service. `control::route` checks their references.

use swarm_access::error::ApiError;
use swarm_api::Service;
use swarm_api::object::Stored;
use swarm_api::route::effective_routes;
use swarm_spec::grant;

use super::{OperatorAuthorizer, missing_grant};

/// Returns whether the managers have changed only what they derive from the routes and labels of
/// other services.
pub(super) fn is_derived_change(before: Option<&Service>, after: Option<&Service>) -> bool {
    let Some((before, after)) = before.zip(after) else { return false };
    if before.label_routes == after.label_routes && before.auth_target == after.auth_target {
        return false;
    }

    let with_derived_fields = Service {
        meta: after.meta,
        label_routes: after.label_routes.clone(),
        auth_target: after.auth_target,
        ..before.clone()
    };
    with_derived_fields == *after
}

impl OperatorAuthorizer<'_> {
    /// Checks the effective routes, so that labels allow no more than the spec.
    pub(super) fn check_routes(
        &self,
        before: Option<&Service>,
        after: &Service,
    ) -> Result<(), ApiError> {
        let old_routes = before.map(effective_routes).unwrap_or_default();
        let granted: Vec<_> = old_routes.iter().filter_map(grant::route_grant).collect();

        for needed in effective_routes(after).iter().filter_map(grant::route_grant) {
            if !self.client.has_grant(needed.kind()) && !granted.contains(&needed) {
                let reason = format!("service {} requests {needed}", after.name());
                return Err(missing_grant(self.client, needed.kind(), &reason));
            }
        }
        Ok(())
    }
}
