//! Accessors for the routes of the HTTP ingress. `swarm-spec` parses and validates them.

mod display;
pub(crate) mod https_backend;
mod settings;

pub use settings::{DEFAULT_HTTP_PORT, DEFAULT_HTTPS_PORT};

use crate::generated::{
    BackendProtocol, CertificateIssuer, HttpForwardAuth, HttpRoute, PathMatch, RouteScheme,
    Service, ServiceSpec, UpdateOrder,
};

/// Container port of a route that does not specify one.
pub const DEFAULT_PORT: u32 = 80;
/// Maximum number of routes per service.
pub const MAX_ROUTES_PER_SERVICE: usize = 100;
/// Maximum encoded size of the routes of a service, in bytes. Every proxy holds them in memory.
pub const MAX_ROUTE_BYTES_PER_SERVICE: usize = 256 << 10;

/// Names of the path match types, as used in flags and Compose files.
pub const PATH_MATCHES: [(&str, PathMatch); 3] = [
    ("prefix", PathMatch::Prefix),
    ("exact", PathMatch::Exact),
    ("string-prefix", PathMatch::StringPrefix),
];
/// Names of the backend protocols.
pub const PROTOCOLS: [(&str, BackendProtocol); 5] = [
    ("http", BackendProtocol::Http),
    ("https", BackendProtocol::Https),
    ("h2c", BackendProtocol::H2c),
    ("grpc", BackendProtocol::H2c),
    ("tls-passthrough", BackendProtocol::TlsPassthrough),
];
/// Names of the schemes.
pub const SCHEMES: [(&str, RouteScheme); 4] = [
    ("redirect", RouteScheme::Redirect),
    ("both", RouteScheme::Both),
    ("http", RouteScheme::Http),
    ("https", RouteScheme::Https),
];
/// Names of the certificate issuers.
pub const ISSUERS: [(&str, CertificateIssuer); 4] = [
    ("auto", CertificateIssuer::Auto),
    ("acme", CertificateIssuer::Acme),
    ("cluster", CertificateIssuer::Cluster),
    ("secret", CertificateIssuer::Secret),
];

/// Returns the first name of `value` in a table such as [`SCHEMES`].
pub fn name_of<T: PartialEq>(names: &[(&'static str, T)], value: &T) -> &'static str {
    names.iter().find(|(_, other)| other == value).map_or("unknown", |(name, _)| *name)
}

/// Returns the routes that the proxies serve for a service: those of its spec or, if it has none,
/// those of its labels.
pub fn effective_routes(service: &Service) -> &[HttpRoute] {
    match service.spec.as_ref().filter(|spec| !spec.routes.is_empty()) {
        Some(spec) => &spec.routes,
        None => service.label_routes.as_ref().map_or(&[], |labels| &labels.routes),
    }
}

impl Service {
    /// Returns whether the proxies serve routes of the service.
    pub fn is_routed(&self) -> bool {
        !effective_routes(self).is_empty()
    }

    /// Returns whether the proxies connect to the tasks, for a route or for forward authentication.
    pub fn is_proxied(&self) -> bool {
        self.auth_target || self.is_routed()
    }

    /// Returns whether the tasks must be attached to the ingress network.
    pub fn needs_ingress_network(&self) -> bool {
        self.has_ingress_ports() || self.is_proxied()
    }
}

impl ServiceSpec {
    /// Returns the update order to use if none is specified. With start-first, a single replica
    /// loses no request.
    pub fn default_update_order(&self) -> UpdateOrder {
        let mut interfaces =
            self.networks().iter().filter_map(|network| network.interface.as_ref());
        let has_mac_address = interfaces.any(|interface| !interface.mac_address.is_empty());
        let access = self.container().and_then(|container| container.host_access.as_ref());
        let has_devices = access.is_some_and(|access| !access.devices.is_empty());

        let may_overlap = self.tasks_may_overlap() && !has_mac_address && !has_devices;
        if may_overlap && !self.routes.is_empty() {
            UpdateOrder::StartFirst
        } else {
            UpdateOrder::StopFirst
        }
    }
}

impl HttpRoute {
    /// Returns whether both routes have the same match on one of the proxy's ports.
    pub fn matches_same_requests(&self, other: &Self) -> bool {
        self.has_same_match(other)
            && ((self.uses_http_port() && other.uses_http_port())
                || (self.uses_https_port() && other.uses_https_port()))
    }

    /// Returns whether both routes match the same host, path and headers.
    pub fn has_same_match(&self, other: &Self) -> bool {
        (&self.host, &self.path, self.path_match, &self.headers)
            == (&other.host, &other.path, other.path_match, &other.headers)
    }

    /// Returns whether the route occupies its match on the HTTP port, if only to redirect.
    pub fn uses_http_port(&self) -> bool {
        self.scheme() != RouteScheme::Https
    }

    /// Returns whether the route is served on the HTTPS port.
    pub fn uses_https_port(&self) -> bool {
        self.scheme() != RouteScheme::Http
    }

    /// Returns the forward authentication settings, if any.
    pub fn forward_auth(&self) -> Option<&HttpForwardAuth> {
        self.middleware.as_ref()?.forward_auth.as_ref()
    }

    /// Returns whether the route responds with a maintenance page.
    pub fn is_in_maintenance(&self) -> bool {
        self.middleware.as_ref().is_some_and(|middleware| middleware.maintenance.is_some())
    }

    /// Returns whether the route redirects every request, and therefore needs no task.
    pub fn always_redirects(&self) -> bool {
        let mut redirects = self.middleware.iter().flat_map(|middleware| &middleware.redirects);
        // A redirect to a path of the same host is not applied to a request for that very path.
        redirects.any(|redirect| redirect.pattern.is_empty() && !redirect.location.starts_with('/'))
    }

    /// Returns why the route responds to every request with an error, if it does.
    pub fn disabled_reason(&self) -> Option<&str> {
        Some(self.middleware.as_ref()?.disabled_reason.as_str()).filter(|text| !text.is_empty())
    }

    /// Returns whether the route rejects some clients because of their address or credentials.
    pub fn restricts_clients(&self) -> bool {
        self.middleware.as_ref().is_some_and(|middleware| {
            !middleware.allow.is_empty()
                || middleware.basic_auth.is_some()
                || middleware.forward_auth.is_some()
                || middleware.sign_in.is_some()
                || !middleware.disabled_reason.is_empty()
        })
    }

    /// Returns the names of the referenced secrets.
    pub fn secret_names(&self) -> impl Iterator<Item = &str> {
        let certificate = self.certificate.iter().flat_map(|c| [&c.secret, &c.key_secret]);
        let users = self.middleware.iter().flat_map(|m| &m.basic_auth).map(|auth| &auth.secret);
        certificate.chain(users).map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Mutable version of [`Self::secret_names`].
    pub fn secret_names_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let certificate =
            self.certificate.iter_mut().flat_map(|c| [&mut c.secret, &mut c.key_secret]);
        let auth = self.middleware.iter_mut().flat_map(|m| &mut m.basic_auth);
        certificate.chain(auth.map(|auth| &mut auth.secret)).filter(|name| !name.is_empty())
    }
}
