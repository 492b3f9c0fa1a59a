//! Defaults and validation of the cluster's HTTP settings.

use super::RouteError;
use super::middleware::parse_network;
use crate::constraint::Constraint;
use crate::generated::{Cluster, HttpSettings};

/// Port on which the proxies accept HTTP by default.
pub const DEFAULT_HTTP_PORT: u32 = 80;
/// Port on which the proxies accept HTTPS by default.
pub const DEFAULT_HTTPS_PORT: u32 = 443;
/// Maximum number of constraints, and of trusted networks.
const MAX_LIST_ENTRIES: usize = 256;

impl Cluster {
    /// Returns the settings of the HTTP ingress.
    pub fn http_settings(&self) -> HttpSettings {
        self.spec.as_ref().and_then(|spec| spec.http.clone()).unwrap_or_default()
    }
}

impl HttpSettings {
    /// Returns the HTTP port and the HTTPS port, with the defaults applied.
    pub fn ports(&self) -> [u32; 2] {
        [(self.http_port, DEFAULT_HTTP_PORT), (self.https_port, DEFAULT_HTTPS_PORT)]
            .map(|(port, default)| if port == 0 { default } else { port })
    }

    /// Validates the settings, and converts the trusted proxies to CIDR notation.
    pub fn canonicalize(&mut self) -> Result<(), RouteError> {
        let [http, https] = self.ports();
        if let Some(port) = [http, https].into_iter().find(|port| *port > 65535) {
            return Err(RouteError::invalid("port", &port.to_string(), "expected 1 to 65535"));
        }
        if http == https {
            return Err(RouteError(format!("HTTP and HTTPS cannot both use port {http}")));
        }
        if self.constraints.len().max(self.trusted_proxies.len()) > MAX_LIST_ENTRIES {
            return Err(RouteError(format!(
                "at most {MAX_LIST_ENTRIES} constraints and trusted proxies are allowed"
            )));
        }
        for text in &self.constraints {
            Constraint::parse_satisfiable(text).map_err(|error| RouteError(error.to_string()))?;
        }
        for text in &mut self.trusted_proxies {
            let network =
                parse_network(text).map_err(|e| RouteError(format!("trusted proxy: {e}")))?;
            *text = network.to_string();
        }
        Ok(())
    }
}
