//! Translation of Traefik v2 and v3 labels to routes (ADR 85). It is pure, and never exposes more than Traefik would.

use std::collections::BTreeSet;

use swarm_api::{LabelRoutes, Service, sanitize};

mod definitions;
mod headers;
mod labels;
mod merge;
mod middleware;
mod router;
mod rule;
mod term;
#[cfg(test)]
mod tests;

pub use definitions::{Definitions, defines_middleware};
use labels::{Exposure, Labels};
use middleware::Steps;

/// Maximum number of routers per service.
const MAX_ROUTERS: usize = swarm_api::route::MAX_ROUTES_PER_SERVICE;
/// Limits for the warnings, which are stored with the service.
const MAX_WARNINGS: usize = 32;
const MAX_WARNING_BYTES: usize = 400;

/// Returns the routes and warnings for the labels of `service`, or `None` if it has no Traefik labels. The routes are
/// canonical and do not conflict with each other.
///
/// The result depends on `definitions`. Translate all services again after a change to a service for which
/// [`defines_middleware`] is or was true.
pub fn translate(service: &Service, definitions: &Definitions<'_>) -> Option<LabelRoutes> {
    let labels = Labels::of(service)?;
    let has_routes = service.spec.as_ref().is_some_and(|spec| !spec.routes.is_empty());
    let ignored = |reason: &str| {
        let warning = format!("the Traefik labels define no routes: {reason}");
        Some(LabelRoutes { routes: Vec::new(), warnings: vec![warning] })
    };
    match labels.exposure {
        Exposure::Disabled => return Some(LabelRoutes::default()),
        Exposure::Unspecified => return ignored("label traefik.enable=true is missing"),
        Exposure::Enabled if labels.routers.is_empty() => {}
        Exposure::Enabled if has_routes => return ignored("the service has routes in its spec"),
        Exposure::Enabled if labels.routers.len() > MAX_ROUTERS => {
            return ignored(&format!("at most {MAX_ROUTERS} routers are allowed"));
        }
        Exposure::Enabled => {}
    }
    let mut warnings = BTreeSet::new();
    warnings.extend(labels.unsupported.iter().map(|key| labels::unsupported(key)));
    if labels.routers.is_empty() && labels.middlewares.is_empty() {
        warnings.insert("the Traefik labels define no router with a rule".to_owned());
    }
    let mut candidates = Vec::new();
    for name in labels.routers.keys() {
        candidates.extend(router::translate(service, &labels, name, definitions, &mut warnings));
    }
    if labels.routers.is_empty() {
        // Otherwise, the routers report the middleware that they use.
        for name in labels.middlewares.keys().take(MAX_ROUTERS) {
            let mut steps = Steps::new(definitions, name.protocol);
            steps.add(service, &name.name);
            warnings.extend(steps.warnings.into_iter().chain(steps.failure));
        }
    }
    let routes = merge::merge(candidates, &mut warnings);
    Some(LabelRoutes { routes, warnings: bounded(warnings) })
}

fn bounded(warnings: BTreeSet<String>) -> Vec<String> {
    let omitted = warnings.len().saturating_sub(MAX_WARNINGS);
    // Warnings about routers sort after those about labels, and are more important.
    let kept = warnings.into_iter().skip(omitted).map(|warning| {
        let mut warning = warning.replace(char::is_control, " ");
        sanitize::truncate_middle(&mut warning, MAX_WARNING_BYTES);
        warning
    });
    kept.chain((omitted > 0).then(|| format!("{omitted} more warnings are omitted"))).collect()
}
