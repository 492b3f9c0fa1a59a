//! Validation of the cluster's HTTP settings.

use swarm_api::HttpSettings;
use swarm_api::service::constraint::Constraint;

use super::middleware::parse_network;
use super::{RouteError, canonical_host};

/// Maximum number of constraints, and of trusted networks.
pub(super) const MAX_LIST_ENTRIES: usize = 256;

/// Validates the settings, and converts the domains and trusted proxies to their stored form.
pub fn canonicalize_settings(settings: &mut HttpSettings) -> Result<(), RouteError> {
    let [http, https] = settings.ports();
    if let Some(port) = [http, https].into_iter().find(|port| *port > 65535) {
        return Err(RouteError::invalid("port", &port.to_string(), "expected 1 to 65535"));
    }
    if http == https {
        return Err(RouteError::SamePorts(http));
    }

    let constraint_count = settings.constraints.len() + settings.domain_constraints.len();
    if constraint_count.max(settings.trusted_proxies.len()) > MAX_LIST_ENTRIES {
        return Err(RouteError::TooManySettings);
    }
    for text in &settings.constraints {
        Constraint::parse_satisfiable(text).map_err(RouteError::Constraint)?;
    }
    for entry in &mut settings.domain_constraints {
        Constraint::parse_satisfiable(&entry.constraint).map_err(RouteError::Constraint)?;
        entry.domain = canonical_domain(&entry.domain)?;
    }
    for text in &mut settings.trusted_proxies {
        let network = parse_network(text).map_err(RouteError::TrustedProxy)?;
        *text = network.to_string();
    }
    Ok(())
}

fn canonical_domain(text: &str) -> Result<String, RouteError> {
    let domain = canonical_host(text)?;
    if domain.is_empty() || domain.starts_with('*') {
        let reason = "expected a name such as example.com, which includes the names below it";
        return Err(RouteError::invalid("domain", text, reason));
    }
    Ok(domain)
}
