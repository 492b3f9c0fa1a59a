//! Defaults of the cluster's HTTP settings.

use crate::generated::{Cluster, HttpSettings};

/// Port on which the proxies accept HTTP by default.
pub const DEFAULT_HTTP_PORT: u32 = 80;
/// Port on which the proxies accept HTTPS by default.
pub const DEFAULT_HTTPS_PORT: u32 = 443;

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
}
