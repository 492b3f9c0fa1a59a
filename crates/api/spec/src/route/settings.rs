//! Validation of the cluster's HTTP settings.

use swarm_api::HttpSettings;
use swarm_api::constraint::Constraint;

use super::RouteError;
use super::middleware::parse_network;

/// Maximum number of constraints, and of trusted networks.
pub(super) const MAX_LIST_ENTRIES: usize = 256;

/// Validates the settings, and converts the trusted proxies to CIDR notation.
pub fn canonicalize_settings(settings: &mut HttpSettings) -> Result<(), RouteError> {
    let [http, https] = settings.ports();
    if let Some(port) = [http, https].into_iter().find(|port| *port > 65535) {
        return Err(RouteError::invalid("port", &port.to_string(), "expected 1 to 65535"));
    }
    if http == https {
        return Err(RouteError::SamePorts(http));
    }

    if settings.constraints.len().max(settings.trusted_proxies.len()) > MAX_LIST_ENTRIES {
        return Err(RouteError::TooManySettings);
    }
    for text in &settings.constraints {
        Constraint::parse_satisfiable(text).map_err(RouteError::Constraint)?;
    }
    for text in &mut settings.trusted_proxies {
        let network = parse_network(text).map_err(RouteError::TrustedProxy)?;
        *text = network.to_string();
    }
    Ok(())
}
