//! Redacts the password hashes of basic authentication for callers that are not admins, and restores them when a spec is
//! written back.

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
    users_mut(route).for_each(|line| *line = format!("{}:{REDACTED}", user_name(line)));
}

/// Replaces the values of the Traefik labels that contain password hashes.
pub fn redact_user_labels(labels: &mut BTreeMap<String, String>) {
    let hashes = labels.iter_mut().filter(|(key, _)| is_user_label(key));
    hashes.for_each(|(_, value)| REDACTED.clone_into(value));
}

fn is_user_label(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    key.starts_with("traefik.") && key.contains("auth.users") && !key.ends_with(".usersfile")
}

/// Redacts all specs and routes of a service. The current labels are redacted only if the managers translate them, because
/// otherwise a Traefik instance may read them with a viewer's permissions.
pub fn redact_routes(service: &mut Service) {
    let is_translated = service.label_routes.is_some();
    service.label_routes.iter_mut().flat_map(|labels| &mut labels.routes).for_each(redact_route);
    let history = service.history.iter_mut().map(|revision| (&mut revision.spec, true));
    let specs = [(&mut service.spec, is_translated), (&mut service.previous_spec, true)];
    for (spec, hides_labels) in specs.into_iter().chain(history) {
        let Some(spec) = spec else { continue };
        spec.routes.iter_mut().for_each(redact_route);
        if let Some(annotations) = spec.annotations.as_mut().filter(|_| hides_labels) {
            redact_user_labels(&mut annotations.labels);
        }
    }
}

/// Returns whether `line`, a user of basic authentication, has a redacted password hash.
pub(super) fn is_redacted(line: &str) -> bool {
    line.split_once(':').is_some_and(|(_, hash)| hash == REDACTED)
}

/// Replaces the redacted hashes in `spec` with those in `stored`, the current spec of the same service.
pub fn restore_redacted(
    spec: &mut ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), RouteError> {
    let missing = |what: String| RouteError(format!("{what} is {REDACTED}: specify it in full"));
    for route in &mut spec.routes {
        let mut candidates: Vec<&HttpRoute> = stored.iter().flat_map(|s| &s.routes).collect();
        // A user may have different passwords on different routes.
        candidates
            .sort_by_key(|other| (!other.has_same_match(route), other.scheme != route.scheme));
        for line in users_mut(route).filter(|line| is_redacted(line)) {
            let name = user_name(line).to_owned();
            let auth = candidates.iter().filter_map(|r| r.middleware.as_ref()?.basic_auth.as_ref());
            let old = auth.flat_map(|auth| &auth.users).find(|old| user_name(old) == name);
            line.clone_from(old.ok_or_else(|| missing(format!("the password of user {name}")))?);
        }
    }
    let labels = spec.annotations.iter_mut().flat_map(|annotations| &mut annotations.labels);
    for (key, value) in
        labels.filter(|(key, value)| value.as_str() == REDACTED && is_user_label(key))
    {
        let old = stored.and_then(|spec| spec.annotations.as_ref()?.labels.get(key));
        value.clone_from(old.ok_or_else(|| missing(format!("label {key}")))?);
    }
    Ok(())
}
