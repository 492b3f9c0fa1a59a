//! Checks that the objects referenced by a previous spec still exist, and that its images are still
//! trusted, before it is restored. The control API validates incoming specs.

use swarm_api::{Config, HttpRoute, Secret, Service, ServiceSpec, name};

use crate::pass::Pass;

/// Returns a message for the first network, secret or config in `spec` that no longer exists.
pub(crate) fn find_missing(pass: &Pass<'_>, spec: &ServiceSpec) -> Option<String> {
    let mut names = spec.routes.iter().flat_map(HttpRoute::secret_names);
    if let Some(name) = names.find(|name| pass.view.by_name::<Secret>(name).is_none()) {
        return Some(format!("secret {name} no longer exists"));
    }

    let task = spec.task.as_ref()?;
    let networks = task.networks.iter().map(|n| n.network_id());
    let mut networks = networks.filter(|id| !name::is_predefined_network(id));
    if let Some(id) = networks.find(|id| pass.network(id).is_none()) {
        return Some(format!("network {id} no longer exists"));
    }

    let container = task.container.as_ref()?;
    let view = pass.view;
    if let Some(secret) =
        container.secrets.iter().find(|s| view.get::<Secret>(s.secret_id()).is_none())
    {
        return Some(format!("secret {} no longer exists", secret.secret_name));
    }

    let config = container.configs.iter().find(|c| view.get::<Config>(c.config_id()).is_none())?;
    Some(format!("config {} no longer exists", config.config_name))
}

/// Returns a message for the first image in `spec` that the trust policy rejects. The stable
/// version of a canary release is exempt, because its tasks are still running.
pub(crate) fn find_untrusted(
    pass: &Pass<'_>,
    service: &Service,
    spec: &ServiceSpec,
) -> Option<String> {
    if service.canary.is_some() {
        return None;
    }

    let evaluator = pass.view.cluster()?.trust_evaluator()?;
    let mut violations =
        spec.container()?.images().filter_map(|image| evaluator.service_violation(service, image));
    violations.find(|violation| violation.is_enforced()).map(|violation| violation.to_string())
}
