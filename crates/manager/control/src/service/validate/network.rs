//! Validates a service's network attachments without accessing the store.

use swarm_access::error::ApiError;
use swarm_api::NetworkAttachmentConfig;

/// Prefix of the driver options that Docker recognizes. Other options have no effect in Docker
/// either and only produce a warning.
const DOCKER_OPTION_PREFIX: &str = "com.docker.";

pub fn check(networks: &[NetworkAttachmentConfig]) -> Result<(), ApiError> {
    for network in networks {
        let name = &network.target;
        let mut options = network.driver_opts.iter();
        if let Some((key, value)) = options.find(|(key, _)| key.starts_with(DOCKER_OPTION_PREFIX)) {
            return Err(ApiError::Unsupported(format!(
                "network {name}: driver option {key}={value} is not supported for service \
                 attachments"
            )));
        }
    }
    Ok(())
}
