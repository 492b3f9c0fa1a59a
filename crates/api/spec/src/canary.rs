//! Checks whether a service can have canary releases. See `docs/design/http-ingress.md`.

pub use swarm_api::service::canary::*;
use swarm_api::service_spec::Mode;
use swarm_api::{Service, ServiceSpec};

use crate::volume::claim;

/// Validates the canary configuration of a spec, if it has one. The managers check the routes,
/// which may come from labels.
pub fn validate(spec: &ServiceSpec) -> Result<(), CanaryError> {
    let Some(config) = &spec.canary else { return Ok(()) };
    config.validate()?;
    if !matches!(spec.mode(), Mode::Replicated(_)) {
        return Err(CanaryError::Mode(spec.mode_name()));
    }
    match exclusive_setting(spec) {
        Some(setting) => Err(CanaryError::Exclusive(setting)),
        None => Ok(()),
    }
}

/// Describes the setting that prevents two tasks of a slot from running at once, if there is one.
pub fn exclusive_setting(spec: &ServiceSpec) -> Option<String> {
    let task = spec.task.as_ref()?;
    if task.singleton {
        return Some("a singleton service".into());
    }
    if task.has_static_address() {
        return Some("a static address".into());
    }

    let service = Service { spec: Some(spec.clone()), ..Service::default() };
    let claims = claim::claims(&service, task, 1);
    let managed = claims.iter().find(|claim| claim.is_stateful() && !claim.is_shared());
    let mount = managed.map(|claim| claim.mount).or_else(|| claim::exclusive_share(&service))?;
    Some(format!("volume {}, which has a single writer", mount.source))
}

#[cfg(test)]
mod tests;
