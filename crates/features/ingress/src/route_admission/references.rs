//! Checks the secrets and the forward authentication targets that routes refer to.

use std::cell::LazyCell;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::route::effective_routes;
use swarm_api::{ApiClient, HttpRoute, Secret, Service};
use swarm_control::operator::check_readable;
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
            let same_host = || old_routes.iter().filter(|old| old.host == route.host);
            // What an admin has set for a host remains available for that host.
            let is_granted = |name: &str| {
                same_host().any(|old| {
                    old.secret_names().any(|other| other == name)
                        && (users_secret(old) == Some(name)) == (users_secret(route) == Some(name))
                })
            };
            for name in route.secret_names() {
                let client = client.filter(|_| !is_granted(name));
                check_secret(client, view, route, name).map_err(in_context)?;
            }
            // An unresolved target of a label is a warning, and an existing one must not block other changes.
            let is_new = |address: &str| {
                let mut old = same_host().filter_map(HttpRoute::forward_auth);
                !is_from_labels && old.all(|old| old.address != address)
            };
            if let Some(auth) = route.forward_auth().filter(|auth| is_new(&auth.address))
                && let Err(error) = resolver.resolve(service, &auth.address)
            {
                return Err(in_context(ApiError::Invalid(format!("forward auth: {error}"))));
            }
        }
    }
    Ok(())
}

fn users_secret(route: &HttpRoute) -> Option<&str> {
    Some(route.middleware.as_ref()?.basic_auth.as_ref()?.secret.as_str())
}

fn check_secret(
    client: Option<&ApiClient>,
    view: &View,
    route: &HttpRoute,
    name: &str,
) -> Result<(), ApiError> {
    let missing = || ApiError::Invalid(format!("secret not found: {name}"));
    let secret = view.by_name::<Secret>(name).ok_or_else(missing)?;
    // The errors below reveal properties of the data.
    check_readable(client, secret)?;
    if secret.spec.as_ref().is_some_and(|spec| !spec.template_driver.is_empty()) {
        let message = format!("secret {name} is a template, which only tasks can use");
        return Err(ApiError::Invalid(message));
    }
    if users_secret(route) == Some(name) { check_users(secret) } else { Ok(()) }
}

fn check_users(secret: &Secret) -> Result<(), ApiError> {
    let text = String::from_utf8_lossy(secret.spec.as_ref().map_or(&[][..], |spec| &spec.data));
    htpasswd::parse(text.lines()).map(drop).map_err(|error| {
        ApiError::Invalid(format!("secret {} is not in htpasswd format: {error}", secret.name()))
    })
}

/// Rejects new data for a secret of a route if `client` may not change the route's service, or if the route uses it for basic
/// authentication and it is invalid. Routes refer to secrets by name, so the transaction does not write their services.
pub fn check_changed_secrets(client: Option<&ApiClient>, tx: &Transaction) -> Result<(), ApiError> {
    // An update renames or removes the secret that had the name.
    let replaced = tx.changes::<Secret>().filter_map(|(before, after)| {
        before.map(Secret::name).filter(|name| after.map(Secret::name) != Some(*name))
    });
    for secret in replaced.filter_map(|name| tx.view().by_name::<Secret>(name)) {
        let is_user = |service: &&Service| {
            let mut names = effective_routes(service).iter().flat_map(HttpRoute::secret_names);
            names.any(|name| name == secret.name())
        };
        let users: Vec<&Service> = tx.view().all::<Service>().filter(is_user).collect();
        users.iter().try_for_each(|service| check_readable(client, *service))?;
        let mut routes = users.into_iter().flat_map(effective_routes);
        if let Some(route) = routes.find(|route| users_secret(route) == Some(secret.name())) {
            check_users(secret).map_err(|error| error.at(&format!("route {}", route.name())))?;
        }
    }
    Ok(())
}
