//! Whether what a spec names is there. `control` checks that for specs that come in. This is for a former spec
//! that is to be used again.

use swarm_api::{Config, Secret, ServiceSpec, name};

use crate::reconcile::pass::Pass;

/// The first secret, config or network of the spec that is gone, in words.
pub(crate) fn find_missing(pass: &Pass<'_>, spec: &ServiceSpec) -> Option<String> {
    let task = spec.task.as_ref()?;
    let networks = task.networks.iter().map(|n| n.target.as_str());
    let mut networks = networks.filter(|id| !name::is_node_network(id));
    if let Some(id) = networks.find(|id| pass.network(id).is_none()) {
        return Some(format!("network {id} is gone"));
    }
    let container = task.container.as_ref()?;
    let view = pass.view;
    let secret = container.secrets.iter().find(|s| view.get::<Secret>(&s.secret_id).is_none());
    let config = container.configs.iter().find(|c| view.get::<Config>(&c.config_id).is_none());
    let secret = secret.map(|s| format!("secret {} is gone", s.secret_name));
    secret.or_else(|| config.map(|c| format!("config {} is gone", c.config_name)))
}
