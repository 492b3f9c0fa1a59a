//! Checks the secrets and the forward authentication targets that routes refer to.

use std::cell::LazyCell;

use swarm_access::error::ApiError;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::stack::policy::PermissionKind;
use swarm_api::stack::stack_of;
use swarm_api::{ApiClient, HttpRoute, Secret, Service};
use swarm_control::operator::check_readable;
use swarm_control::policy::check_secret_use;
use swarm_raft_store::{Transaction, View};
use swarm_spec::route::{AuthResolver, htpasswd};

use super::Locate;

/// Checks the routes of the `changed` services, each with its state before the transaction.
pub fn check(
    client: Option<&ApiClient>,
    view: &View,
    changed: &[(Option<&Service>, &Service)],
    locate: Locate<'_>,
) -> Result<(), ApiError> {
    let resolver = LazyCell::new(|| AuthResolver::new(view.all::<Service>()));

    for &(before, service) in changed {
        let old_routes = before.map_or(&[][..], effective_routes);
        let is_from_labels = service.spec.as_ref().is_none_or(|spec| spec.routes.is_empty());

        for route in effective_routes(service) {
            let context = format!("service {}: route {}", service.name(), route.name());
            let in_context = |error: ApiError| error.at(&context).at(&locate(&service.id));

            for name in route.secret_names() {
                check_secret(client, view, service, route, name).map_err(in_context)?;
            }

            // An unresolved target of a label is only a warning. Neither must a target that has
            // disappeared since it was set block other changes of the service.
            if let Some(auth) = route.forward_auth()
                && !is_from_labels
                && !has_auth_address(old_routes, &route.host, &auth.address)
                && let Err(error) = resolver.resolve(service, &auth.address)
            {
                return Err(in_context(ApiError::Invalid(format!("forward auth: {error}"))));
            }
        }
    }
    Ok(())
}

fn has_auth_address(routes: &[HttpRoute], host: &str, address: &str) -> bool {
    routes.iter().any(|route| {
        route.host == host && route.forward_auth().is_some_and(|auth| auth.address == address)
    })
}

/// Returns the name of the secret with the users for basic authentication.
fn users_secret(route: &HttpRoute) -> Option<&str> {
    Some(route.middleware.as_ref()?.basic_auth.as_ref()?.secret.as_str())
}

fn check_secret(
    client: Option<&ApiClient>,
    view: &View,
    service: &Service,
    route: &HttpRoute,
    name: &str,
) -> Result<(), ApiError> {
    let Some(secret) = view.by_name::<Secret>(name) else {
        return Err(ApiError::Invalid(format!("secret not found: {name}")));
    };

    // The errors below reveal properties of the data.
    check_secret_use(client, view, stack_of(service), secret, PermissionKind::RouteSecret)?;

    if secret.spec.as_ref().is_some_and(|spec| !spec.template_driver.is_empty()) {
        let message = format!("secret {name} is a template, which only tasks can use");
        return Err(ApiError::Invalid(message));
    }
    if users_secret(route) == Some(name) { check_users(secret) } else { Ok(()) }
}

fn check_users(secret: &Secret) -> Result<(), ApiError> {
    let invalid = |error: &dyn std::fmt::Display| {
        ApiError::Invalid(format!("secret {} is not in htpasswd format: {error}", secret.name()))
    };
    let data = secret.spec.as_ref().map_or(&[][..], |spec| &spec.data);
    let text = swarm_text::decode_with_comments(data).map_err(|error| invalid(&error))?;
    htpasswd::parse(text.lines()).map(drop).map_err(|error| invalid(&error))
}

/// Rejects new data for a secret of a route if `client` may not change the route's service, or if
/// the route uses it for basic authentication and it is invalid. Routes refer to secrets by name,
/// so the transaction does not write their services.
pub fn check_changed_secrets(client: Option<&ApiClient>, tx: &Transaction) -> Result<(), ApiError> {
    for (before, after) in tx.changes::<Secret>() {
        // An update renames or removes the secret that had the name, and another one takes it.
        let Some(name) = before.map(Secret::name) else { continue };
        if after.map(Secret::name) == Some(name) {
            continue;
        }
        let Some(secret) = tx.view().by_name::<Secret>(name) else { continue };

        let services: Vec<&Service> = tx
            .view()
            .all::<Service>()
            .filter(|service| routes_use_secret(service, secret.name()))
            .collect();
        for service in &services {
            check_readable(client, *service)?;
        }

        let mut routes = services.into_iter().flat_map(effective_routes);
        if let Some(route) = routes.find(|route| users_secret(route) == Some(secret.name())) {
            check_users(secret).map_err(|error| error.at(&format!("route {}", route.name())))?;
        }
    }
    Ok(())
}

fn routes_use_secret(service: &Service, name: &str) -> bool {
    effective_routes(service).iter().flat_map(HttpRoute::secret_names).any(|used| used == name)
}
