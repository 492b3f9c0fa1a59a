//! Translation of Traefik v2 and v3 labels to routes. It is pure, and rejects the requests whose
//! restrictions it cannot express.

use std::collections::BTreeSet;

use swarm_api::text::sanitize;
use swarm_api::{HttpRoute, HttpSettings, LabelRoutes, Service};

mod definitions;
mod entry_points;
mod headers;
mod instance;
mod labels;
mod merge;
mod middleware;
mod router;
mod rule;
mod term;
#[cfg(test)]
mod tests;

use definitions::{Definitions, defines_middleware};
pub use instance::{CONFIG_FILE_LABEL, IGNORE};
use instance::{Exclusion, Instance};
use labels::{Exposure, Labels};
use merge::MergeError;
use middleware::Steps;

/// Maximum number of alternatives in all rules of a service. The middleware is validated for each
/// of them.
const MAX_ALTERNATIVES: usize = swarm_api::ingress::route::MAX_ROUTES_PER_SERVICE;
/// Limits for the warnings, which are stored with the service.
const MAX_WARNINGS: usize = 32;
const MAX_WARNING_BYTES: usize = 400;
const CONTAINER_LABELS: &str =
    "Traefik labels of containers define no routes: move them to the service (deploy.labels)";

/// The reason that the labels of a service define no routes at all.
#[derive(Debug, thiserror::Error)]
enum TranslateError {
    #[error("label traefik.enable=true is missing")]
    NotEnabled,
    #[error(
        "they have the syntax of Traefik v1: replace traefik.frontend.rule and traefik.port with \
         traefik.http.routers and traefik.http.services labels"
    )]
    Version1,
    #[error(transparent)]
    Excluded(#[from] Exclusion),
    #[error("the service has routes in its spec")]
    HasSpecRoutes,
    #[error("their rules have more than {MAX_ALTERNATIVES} alternatives")]
    TooManyAlternatives,
    #[error(transparent)]
    Merge(#[from] MergeError),
}

/// Translates the labels of one service at a time, in the context of all services.
pub struct Translator<'a> {
    instance: Option<Instance<'a>>,
    definitions: Definitions<'a>,
}

/// Returns whether `service` can affect the routes of other services.
pub fn affects_others(service: &Service, settings: &HttpSettings) -> bool {
    defines_middleware(service) || Instance::of(service, settings).is_some()
}

/// Returns whether the labels of `service` define a router and do not disable it.
pub fn has_routers(service: &Service) -> bool {
    let Some(labels) = Labels::of(service) else { return false };
    labels.exposure != Exposure::Disabled && !labels.routers.is_empty()
}

/// Returns whether `service` runs Traefik, and if so, whether its static configuration restricts
/// access.
pub fn restricts_access(service: &Service, settings: &HttpSettings) -> Option<bool> {
    Instance::of(service, settings).map(|instance| instance.restricts_access())
}

/// Returns whether `service` runs Traefik with a configuration file that may restrict access.
pub fn has_unread_config(service: &Service, settings: &HttpSettings) -> bool {
    Instance::of(service, settings).is_some_and(|instance| instance.has_unread_config())
}

impl<'a> Translator<'a> {
    /// Indexes `services`, which must include the current version of each service that is
    /// translated.
    pub fn new(services: &[&'a Service], settings: &HttpSettings) -> Self {
        let instance = Instance::find(services, settings);
        let labeled = services.iter().filter_map(|service| Some((*service, Labels::of(service)?)));
        let exposed = labeled.filter(|(service, labels)| {
            is_exposed(instance.as_ref(), service, labels).unwrap_or(false)
        });
        let definitions = Definitions::new(exposed);
        Self { instance, definitions }
    }

    /// Returns the routes and warnings for `service`, or `None` if it neither has Traefik labels
    /// nor runs Traefik. The routes are canonical and do not conflict with each other.
    pub fn translate(&self, service: &Service) -> Option<LabelRoutes> {
        let own_instance =
            self.instance.as_ref().filter(|instance| instance.service.id == service.id);

        let mut warnings = BTreeSet::new();
        let routes = match Labels::of(service) {
            Some(labels) => self.routes(service, &labels, &mut warnings).unwrap_or_else(|reason| {
                warnings.insert(format!("the Traefik labels define no routes: {reason}"));
                Vec::new()
            }),
            None if has_container_routers(service) => {
                warnings.insert(CONTAINER_LABELS.to_owned());
                Vec::new()
            }
            None if own_instance.is_some() => Vec::new(),
            None => return None,
        };

        let mut warnings = bounded(warnings);
        warnings.extend(own_instance.into_iter().flat_map(Instance::warnings));
        let endpoint = own_instance.and_then(Instance::remaining_endpoint);
        Some(LabelRoutes { routes, warnings, endpoint })
    }

    fn routes(
        &self,
        service: &Service,
        labels: &Labels<'_>,
        warnings: &mut BTreeSet<String>,
    ) -> Result<Vec<HttpRoute>, TranslateError> {
        let is_version1 = labels.unsupported.iter().any(|key| key.contains(".frontend."));
        if is_version1 && labels.routers.is_empty() && labels.exposure != Exposure::Disabled {
            return Err(TranslateError::Version1);
        }
        if !is_exposed(self.instance.as_ref(), service, labels)? {
            return Ok(Vec::new());
        }
        let has_routes = service.spec.as_ref().is_some_and(|spec| !spec.routes.is_empty());
        if has_routes && !labels.routers.is_empty() {
            return Err(TranslateError::HasSpecRoutes);
        }
        if labels.routers.values().map(router::alternatives).sum::<usize>() > MAX_ALTERNATIVES {
            return Err(TranslateError::TooManyAlternatives);
        }

        warnings.extend(labels.unsupported.iter().map(|key| labels::unsupported(key).to_string()));
        if labels.routers.is_empty() && labels.middlewares.is_empty() {
            warnings.insert("the Traefik labels define no router with a rule".to_owned());
        }

        let mut candidates = Vec::new();
        for name in labels.routers.keys() {
            candidates.extend(router::translate(self, service, labels, name, warnings));
        }

        // Routers report the problems of the middleware that they use. A service that only defines
        // middleware for others would get no warnings, so its definitions are checked here.
        if labels.routers.is_empty() {
            for name in labels.middlewares.keys().take(MAX_ALTERNATIVES) {
                let mut steps = Steps::new(&self.definitions, name.protocol);
                steps.add(service, &name.name);
                warnings.extend(steps.warnings);
                warnings.extend(steps.failure.map(|failure| failure.to_string()));
            }
        }

        Ok(merge::merge(candidates, warnings)?)
    }
}

/// Returns whether Traefik reads the labels of `service`. Fails with the reason if they are ignored
/// unintentionally.
fn is_exposed(
    instance: Option<&Instance<'_>>,
    service: &Service,
    labels: &Labels<'_>,
) -> Result<bool, TranslateError> {
    let is_default = instance.is_some_and(|instance| instance.exposes_by_default);
    match labels.exposure {
        Exposure::Disabled => return Ok(false),
        Exposure::Enabled => {}
        Exposure::Unspecified if is_default => {}
        Exposure::Unspecified | Exposure::Invalid => return Err(TranslateError::NotEnabled),
    }

    match instance.and_then(|instance| instance.exclusion(service)) {
        Some(exclusion) => Err(exclusion.into()),
        None => Ok(true),
    }
}

/// Returns whether the containers of a service without routes have the labels of a router, as for
/// Traefik on a single host.
fn has_container_routers(service: &Service) -> bool {
    let Some(spec) = service.spec.as_ref().filter(|spec| spec.routes.is_empty()) else {
        return false;
    };
    let mut keys = spec.container().into_iter().flat_map(|container| container.labels.keys());
    keys.any(|key| key.starts_with("traefik.http.routers."))
}

/// Limits the number and length of the warnings, and removes control characters.
fn bounded(warnings: BTreeSet<String>) -> Vec<String> {
    let omitted = warnings.len().saturating_sub(MAX_WARNINGS);

    // The last ones are kept: warnings about routers sort after the less important ones about
    // labels.
    let mut kept = Vec::new();
    for warning in warnings.into_iter().skip(omitted) {
        let mut warning = warning.replace(char::is_control, " ");
        sanitize::truncate_middle(&mut warning, MAX_WARNING_BYTES);
        kept.push(warning);
    }

    if omitted > 0 {
        kept.push(format!("{omitted} more warnings are omitted"));
    }
    kept
}
