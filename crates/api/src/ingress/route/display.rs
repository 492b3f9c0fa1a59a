//! Text forms of routes.

use std::fmt;

use super::{DEFAULT_HTTP_PORT, DEFAULT_HTTPS_PORT, PATH_MATCHES, PROTOCOLS, SCHEMES, name_of};
use crate::generated::{
    BackendProtocol, HttpMiddleware, HttpRoute, HttpSettings, PathMatch, RouteScheme, RouteState,
};

impl HttpRoute {
    /// Returns the host and path, such as `shop.example.com/api`. The host is `*` if the route
    /// matches every host.
    pub fn name(&self) -> String {
        let path = if self.path == "/" { "" } else { self.path.as_str() };
        match self.host.as_str() {
            "" => format!("*{path}"),
            host if host.parse::<std::net::Ipv6Addr>().is_ok() => format!("[{host}]{path}"),
            host => format!("{host}{path}"),
        }
    }

    /// Returns the options that determine the precedence among the routes with the same name, each
    /// with a leading comma.
    fn match_options(&self) -> String {
        let mut options = String::new();
        if self.path_match() != PathMatch::Prefix {
            options += &format!(",path-match={}", name_of(&PATH_MATCHES, &self.path_match()));
        }
        for (name, value) in &self.headers {
            options += &format!(",header={name}:{value}");
        }
        if self.priority != 0 {
            options += &format!(",priority={}", self.priority);
        }
        options
    }

    /// Returns the URL at which clients reach the route.
    pub fn url(&self, settings: &HttpSettings) -> String {
        let [http_port, https_port] = settings.ports();
        let (scheme, port, default_port) = if self.uses_https_port() {
            ("https", https_port, DEFAULT_HTTPS_PORT)
        } else {
            ("http", http_port, DEFAULT_HTTP_PORT)
        };

        let host = Self { host: self.host.clone(), ..Self::default() }.name();
        let port = if port == default_port { String::new() } else { format!(":{port}") };
        format!("{scheme}://{host}{port}{}", self.path)
    }

    /// Returns the names of the configured middleware.
    pub fn middleware_names(&self) -> Vec<&'static str> {
        let Some(middleware) = &self.middleware else { return Vec::new() };
        let HttpMiddleware { allow, rate_limit, maintenance, redirects, .. } = middleware;
        let configured = [
            ("allow", !allow.is_empty()),
            ("rate-limit", rate_limit.is_some()),
            ("maintenance", maintenance.is_some()),
            ("redirect", !redirects.is_empty()),
            ("sign-in", middleware.sign_in.is_some()),
            ("basic-auth", middleware.basic_auth.is_some()),
            ("forward-auth", middleware.forward_auth.is_some()),
            ("strip-prefix", !middleware.strip_prefixes.is_empty()),
            ("add-prefix", !middleware.add_prefix.is_empty()),
            ("keep-slashes", middleware.keep_slashes),
            ("request-headers", !middleware.request_headers.is_empty()),
            ("response-headers", !middleware.response_headers.is_empty()),
            ("compress", middleware.compress),
            ("max-body", middleware.max_body_bytes > 0),
            ("response-timeout", middleware.response_timeout.is_some()),
            ("idle-timeout", middleware.idle_timeout.is_some()),
            ("sticky-cookie", !middleware.sticky_cookie.is_empty()),
        ];
        configured.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect()
    }
}

/// Formats the match and the backend in the syntax of `--route`. The certificate and the middleware
/// are omitted.
impl fmt::Display for HttpRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.scheme() == RouteScheme::Http { "http://" } else { "" };
        write!(f, "{scheme}{}:{}{}", self.name(), self.port, self.match_options())?;
        if matches!(self.scheme(), RouteScheme::Both | RouteScheme::Https) {
            write!(f, ",scheme={}", name_of(&SCHEMES, &self.scheme()))?;
        }
        if self.protocol() != BackendProtocol::Http {
            write!(f, ",protocol={}", name_of(&PROTOCOLS, &self.protocol()))?;
        }
        Ok(())
    }
}

impl RouteState {
    /// Returns the name for display.
    pub fn label(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::NoEndpoints => "no endpoints",
            Self::Sleeping => "sleeping",
            Self::Maintenance => "maintenance",
            Self::Disabled => "disabled",
            Self::PortClosed => "port closed",
        }
    }
}
