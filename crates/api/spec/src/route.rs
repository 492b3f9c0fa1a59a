//! Routes of the HTTP ingress: their syntax, canonical form and validation, and the rules that
//! relate them to each other.

mod conflict;
mod credentials;
mod forward_auth;
mod host;
pub mod htpasswd;
pub mod middleware;
mod parse;
mod path;
mod settings;
#[cfg(test)]
mod tests;
mod validate;

use swarm_api::REDACTED;
use swarm_api::name::NameError;
use swarm_api::service::constraint::ConstraintError;
use swarm_api::text::duration::DurationError;
use swarm_api::text::size::SizeError;

pub use conflict::{Conflict, RouteIndex};
pub use credentials::{redact_route, redact_routes, redact_user_labels, restore_redacted};
pub use forward_auth::{AuthError, AuthResolver, AuthTarget};
pub use host::{canonical_host, host_matches};
pub use parse::{
    amend, parse, parse_cookie_name, parse_header, parse_rate, parse_selector, parse_short,
};
pub use path::canonical_path;
pub use settings::canonicalize_settings;
pub use swarm_api::ingress::route::*;
pub use validate::{canonicalize, canonicalize_all, unroutable_reason};

/// Error returned for an invalid route or invalid HTTP settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// A field has an invalid value, which is escaped and truncated.
    #[error("invalid {field} \"{value}\": {reason}")]
    InvalidValue { field: String, value: String, reason: String },
    #[error(transparent)]
    Fields(crate::mount::MountError),
    #[error("the host is missing: use host=* to match every host")]
    MissingHost,
    #[error("{key}: {error}")]
    Duration { key: String, error: DurationError },
    #[error("{key}: {error}")]
    Size { key: String, error: SizeError },

    #[error("unknown path match, protocol, scheme or certificate issuer")]
    UnknownEnumValue,
    #[error("a route can match at most {} headers", validate::MAX_HEADER_MATCHES)]
    TooManyHeaders,
    #[error("a route that is only served over HTTP cannot have a certificate")]
    CertificateWithoutHttps,
    #[error("sign-in needs HTTPS: use the scheme redirect or https")]
    SignInWithoutHttps,
    #[error("sign-in needs a host: replace * with the name of the site")]
    SignInWithoutHost,
    #[error("the secret with the certificate is required")]
    MissingCertificateSecret,
    #[error("a certificate comes from either an issuer or a secret, but not both")]
    IssuerAndSecret,
    #[error("secret: {0}")]
    SecretName(NameError),
    #[error(transparent)]
    Middleware(middleware::InvalidMiddleware),
    /// A TLS passthrough route has a setting that it cannot have.
    #[error("a TLS passthrough route {0}")]
    Passthrough(&'static str),
    #[error("the password of user {0} is {REDACTED}: specify it in full")]
    RedactedPassword(String),
    #[error("label {0} is {REDACTED}: specify it in full")]
    RedactedLabel(String),

    #[error("{0} routes exceed the limit of {MAX_ROUTES_PER_SERVICE}: use a wildcard host")]
    TooManyRoutes(usize),
    #[error("the routes total {0} bytes, which exceeds the limit of {MAX_ROUTE_BYTES_PER_SERVICE}")]
    RoutesTooLarge(usize),
    /// One of the routes of a service is invalid.
    #[error("route {name}: {error}")]
    InRoute { name: String, error: Box<RouteError> },
    #[error("route {name} conflicts with another route: {reason}")]
    Conflict { name: String, reason: &'static str },

    #[error("HTTP and HTTPS cannot both use port {0}")]
    SamePorts(u32),
    #[error("at most {} constraints and trusted proxies are allowed", settings::MAX_LIST_ENTRIES)]
    TooManySettings,
    #[error(transparent)]
    Constraint(ConstraintError),
    #[error("trusted proxy: {0}")]
    TrustedProxy(middleware::InvalidValue),
}

impl RouteError {
    /// Creates the error for an invalid `value` of `field`.
    fn invalid(field: &str, value: &str, reason: impl std::fmt::Display) -> Self {
        let mut value = value.escape_debug().to_string();
        swarm_api::text::sanitize::truncate_middle(&mut value, 120);
        Self::InvalidValue { field: field.to_owned(), value, reason: reason.to_string() }
    }
}
