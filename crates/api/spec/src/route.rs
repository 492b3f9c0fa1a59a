//! Routes of the HTTP ingress: their syntax, canonical form and validation, and the rules that relate them to each other.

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

pub use conflict::{Conflict, RouteIndex};
pub use credentials::{redact_route, redact_routes, redact_user_labels, restore_redacted};
pub use forward_auth::{AuthError, AuthResolver, AuthTarget};
pub use host::{canonical_host, host_matches};
pub use parse::{parse, parse_cookie_name, parse_header, parse_rate, parse_selector, parse_short};
pub use path::canonical_path;
pub use settings::canonicalize_settings;
pub use swarm_api::route::*;
pub use validate::{canonicalize, canonicalize_all, unroutable_reason};

/// Error returned for an invalid route or invalid HTTP settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RouteError(String);

impl RouteError {
    /// Creates the error for an invalid `value` of `field`.
    fn invalid(field: &str, value: &str, reason: impl std::fmt::Display) -> Self {
        let mut value = value.escape_debug().to_string();
        swarm_api::sanitize::truncate_middle(&mut value, 120);
        Self(format!("invalid {field} \"{value}\": {reason}"))
    }
}
