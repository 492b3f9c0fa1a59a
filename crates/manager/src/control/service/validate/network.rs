//! Validates the networks of a service as far as that is possible without the store.

use swarm_api::{EndpointSpec, NetworkAttachmentConfig, PortConfig};

use crate::error::ApiError;

/// A task on one of these networks cannot be on another one.
const EXCLUSIVE: [&str; 2] = ["host", "none"];

/// How options begin that Docker's networks know. Others do nothing there either: the user is warned of them.
const DOCKER_OPTION_PREFIX: &str = "com.docker.";

pub fn check(
    networks: &[NetworkAttachmentConfig],
    endpoint: Option<&EndpointSpec>,
) -> Result<(), ApiError> {
    for network in networks {
        let name = &network.target;
        let mut options = network.driver_opts.iter();
        if let Some((key, value)) = options.find(|(key, _)| key.starts_with(DOCKER_OPTION_PREFIX)) {
            return Err(ApiError::Unsupported(format!(
                "network {name}: driver option {key}={value} of a service's network is not built \
                 yet"
            )));
        }
        if !EXCLUSIVE.contains(&name.as_str()) {
            continue;
        }
        if let Some(other) = networks.iter().find(|other| other.target != *name) {
            return Err(ApiError::Invalid(format!(
                "network {name} cannot be combined with network {}: attach to one of them",
                other.target
            )));
        }
        if endpoint.iter().flat_map(|e| &e.ports).any(PortConfig::is_ingress) {
            return Err(ApiError::Invalid(format!(
                "a service on network {name} cannot publish ports in ingress mode: its tasks are \
                 in no network of the swarm; use mode=host or another network"
            )));
        }
    }
    Ok(())
}
