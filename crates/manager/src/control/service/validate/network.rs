//! Validates a service's network attachments without accessing the store.

use swarm_api::{EndpointSpec, NetworkAttachmentConfig, PortConfig};

use crate::error::ApiError;

/// Networks that cannot be combined with any other network.
const EXCLUSIVE_NETWORKS: [&str; 2] = ["host", "none"];

/// Prefix of the driver options that Docker recognizes. Other options have no effect in Docker either and only produce a
/// warning.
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
                "network {name}: driver option {key}={value} is not supported for service \
                 attachments"
            )));
        }
        if !EXCLUSIVE_NETWORKS.contains(&name.as_str()) {
            continue;
        }
        if let Some(other) = networks.iter().find(|other| other.target != *name) {
            return Err(ApiError::Invalid(format!(
                "network {name} cannot be combined with network {}: attach to only one of them",
                other.target
            )));
        }
        if endpoint.iter().flat_map(|e| &e.ports).any(PortConfig::is_ingress) {
            return Err(ApiError::Invalid(format!(
                "a service on network {name} cannot publish ports in ingress mode because its \
                 tasks are not attached to a swarm network; use mode=host or another network"
            )));
        }
    }
    Ok(())
}
