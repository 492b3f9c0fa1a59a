//! Redacts the password hashes of basic authentication for callers that are not admins, and
//! restores them when a spec is written back.

use std::collections::BTreeMap;

use swarm_api::REDACTED;
use swarm_api::{HttpRoute, Service, ServiceSpec};

use super::RouteError;

fn users_mut(route: &mut HttpRoute) -> impl Iterator<Item = &mut String> {
    let auth = route.middleware.iter_mut().flat_map(|middleware| &mut middleware.basic_auth);
    auth.flat_map(|auth| &mut auth.users)
}

fn user_name(line: &str) -> &str {
    line.split_once(':').map_or("", |(name, _)| name)
}

/// Replaces the password hashes of a route. The user names remain.
pub fn redact_route(route: &mut HttpRoute) {
    for line in users_mut(route) {
        *line = format!("{}:{REDACTED}", user_name(line));
    }
}

/// Replaces the values of the Traefik labels that contain password hashes.
pub fn redact_user_labels(labels: &mut BTreeMap<String, String>) {
    for (key, value) in labels {
        if is_user_label(key) {
            REDACTED.clone_into(value);
        }
    }
}

fn is_user_label(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    key.starts_with("traefik.") && key.contains("auth.users") && !key.ends_with(".usersfile")
}

/// Redacts all specs and routes of a service. The current labels are redacted only if the managers
/// translate them, because otherwise a Traefik instance may read them with a viewer's permissions.
pub fn redact_routes(service: &mut Service) {
    if let Some(labels) = &mut service.label_routes {
        labels.routes.iter_mut().for_each(redact_route);
    }
    if let Some(spec) = &mut service.spec {
        redact_spec(spec, service.label_routes.is_some());
    }

    let history = service.history.iter_mut().filter_map(|revision| revision.spec.as_mut());
    for spec in service.previous_spec.iter_mut().chain(history) {
        redact_spec(spec, true);
    }
}

fn redact_spec(spec: &mut ServiceSpec, hides_labels: bool) {
    spec.routes.iter_mut().for_each(redact_route);
    if hides_labels && let Some(annotations) = &mut spec.annotations {
        redact_user_labels(&mut annotations.labels);
    }
}

/// Returns whether `line`, a user of basic authentication, has a redacted password hash.
pub(super) fn is_redacted(line: &str) -> bool {
    line.split_once(':').is_some_and(|(_, hash)| hash == REDACTED)
}

/// Replaces the redacted hashes in `spec` with those in `stored`, the current spec of the same
/// service.
pub fn restore_redacted(
    spec: &mut ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), RouteError> {
    for route in &mut spec.routes {
        // A user may have different passwords on different routes, so the stored route with the
        // same match and scheme is searched first.
        let mut candidates: Vec<&HttpRoute> = stored.iter().flat_map(|spec| &spec.routes).collect();
        candidates
            .sort_by_key(|other| (!other.has_same_match(route), other.scheme != route.scheme));

        for line in users_mut(route).filter(|line| is_redacted(line)) {
            let name = user_name(line);
            let stored_line = find_user(&candidates, name)
                .ok_or_else(|| RouteError::RedactedPassword(name.to_owned()))?;
            line.clone_from(stored_line);
        }
    }

    let Some(annotations) = &mut spec.annotations else { return Ok(()) };
    for (key, value) in &mut annotations.labels {
        if value == REDACTED && is_user_label(key) {
            let stored_value = stored.and_then(|spec| spec.annotations.as_ref()?.labels.get(key));
            value.clone_from(stored_value.ok_or_else(|| RouteError::RedactedLabel(key.clone()))?);
        }
    }
    Ok(())
}

/// Returns the first `NAME:HASH` line of the user `name` in `routes`.
fn find_user<'a>(routes: &[&'a HttpRoute], name: &str) -> Option<&'a String> {
    routes
        .iter()
        .filter_map(|route| route.middleware.as_ref()?.basic_auth.as_ref())
        .flat_map(|auth| &auth.users)
        .find(|line| user_name(line) == name)
}
