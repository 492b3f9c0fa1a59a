//! Authorizes the routes of an operator's service. `control::route` checks their references.

use prost::Message;
use swarm_api::object::Stored;
use swarm_api::route::effective_routes;
use swarm_api::{GrantKind, HttpRoute, Service, grant};

use super::ownership::{members, stack_name};
use super::{OperatorAuthorizer, missing_grant};
use crate::error::ApiError;

/// Maximum number of routes to which an operator may grow a stack. Each host may cause a certificate order.
const MAX_ROUTES_PER_STACK: usize = 200;
/// Maximum encoded size of these routes, which every proxy holds in memory.
const MAX_ROUTE_BYTES_PER_STACK: usize = 1 << 20;

/// Returns whether the managers have changed only what they derive from the routes and labels of other services.
pub(super) fn is_derived_change(before: Option<&Service>, after: Option<&Service>) -> bool {
    let Some((before, after)) = before.zip(after) else { return false };
    let (label_routes, auth_target) = (after.label_routes.clone(), after.auth_target);
    (before.label_routes != label_routes || before.auth_target != auth_target)
        && Service { meta: after.meta, label_routes, auth_target, ..before.clone() } == *after
}

fn size<'a>(routes: impl Iterator<Item = &'a HttpRoute>) -> (usize, usize) {
    routes.fold((0, 0), |(count, bytes), route| (count + 1, bytes + route.encoded_len()))
}

impl OperatorAuthorizer<'_> {
    /// Checks the effective routes, so that labels allow no more than the spec.
    pub(super) fn check_routes(
        &self,
        before: Option<&Service>,
        after: &Service,
    ) -> Result<(), ApiError> {
        let (name, stack) = (after.name(), stack_name(after));
        let (old, new) = (before.map_or(&[][..], effective_routes), effective_routes(after));
        let granted: Vec<_> = old.iter().filter_map(grant::route_grant).collect();
        let mut needed = new.iter().filter_map(grant::route_grant);
        if let Some(grant) =
            needed.find(|grant| !self.client.has_grant(grant.kind()) && !granted.contains(grant))
        {
            let reason = format!("service {name} requests {grant}");
            return Err(missing_grant(self.client, grant.kind(), &reason));
        }
        let is_in_stack = before.is_some_and(|before| stack_name(before) == stack);
        let (old, new) = (size(old.iter().filter(|_| is_in_stack)), size(new.iter()));
        if (new.0 <= old.0 && new.1 <= old.1) || self.client.has_grant(GrantKind::Limits) {
            return Ok(());
        }
        let (count, bytes) = size(members::<Service>(self.view, stack).flat_map(effective_routes));
        if (new.0 > old.0 && count > MAX_ROUTES_PER_STACK)
            || (new.1 > old.1 && bytes > MAX_ROUTE_BYTES_PER_STACK)
        {
            let reason = format!(
                "with service {name}, the stack has {count} routes of {bytes} bytes (above \
                 {MAX_ROUTES_PER_STACK} routes or {MAX_ROUTE_BYTES_PER_STACK} bytes)"
            );
            return Err(missing_grant(self.client, GrantKind::Limits, &reason));
        }
        Ok(())
    }
}
