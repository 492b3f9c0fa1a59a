//! Accessors of the setting that opens the managers' ports for remote clients and browsers.

use crate::generated::{Cluster, RemoteAccess, RouteCertificate};

impl Cluster {
    /// Returns the remote access settings. By default, both ports are disabled.
    pub fn remote_access(&self) -> RemoteAccess {
        self.spec.as_ref().and_then(|spec| spec.remote_access.clone()).unwrap_or_default()
    }

    /// Returns the hostname of the web UI, and the source of its certificate if an admin selected one.
    pub fn ui_site(&self) -> Option<(&str, Option<&RouteCertificate>)> {
        let settings = self.spec.as_ref()?.remote_access.as_ref()?;
        Some((settings.served_ui_host()?, settings.ui_certificate.as_ref()))
    }

    /// Returns whether the HTTP proxy must run even without routes, to answer the ACME challenges for
    /// the hostname of the web UI.
    pub fn ui_needs_proxy(&self) -> bool {
        self.ui_site().is_some_and(|(host, source)| {
            source.is_none() && self.acme_account().is_some() && self.dns_provider(host).is_none()
        })
    }
}

impl RemoteAccess {
    /// Returns the hostname of the web UI, if it has one and is enabled.
    pub fn served_ui_host(&self) -> Option<&str> {
        Some(self.ui_host.as_str()).filter(|host| !host.is_empty() && self.ui_port != 0)
    }

    /// Returns the URL of the web UI without a path, such as `https://swarm.example.com:8443`.
    pub fn ui_url(&self) -> Option<String> {
        let host = self.served_ui_host()?;
        Some(match self.ui_port {
            443 => format!("https://{host}"),
            port => format!("https://{host}:{port}"),
        })
    }

    /// Returns the enabled ports.
    pub fn ports(&self) -> Vec<u32> {
        [self.api_port, self.ui_port].into_iter().filter(|port| *port != 0).collect()
    }
}
