//! The origin of a request.
//!
//! Middleware and upstream connections receive a request together with its [`ClientInfo`], in this
//! form:
//!
//! - The URI is in origin form (path and query), and its path is normalized.
//! - There is exactly one `Host` header, also for HTTP/2. The version is that of the client's
//!   connection.
//! - Hop-by-hop headers are removed, except for `TE: trailers`. An HTTP/1.1 upgrade request has
//!   `Connection: upgrade` and `Upgrade`; no other request has either header.
//! - `X-Forwarded-For`, `-Proto`, `-Host`, `-Port`, `X-Real-IP` and `Forwarded` are set.
//!
//! The server removes the hop-by-hop headers of every response whose status is not 101.

use std::net::IpAddr;

/// URL scheme of a listener or request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Scheme {
    /// Without TLS.
    Http,
    /// With TLS.
    Https,
}

impl Scheme {
    /// Returns `http` or `https`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }

    /// Returns the port that a URL without a port refers to.
    pub fn default_port(self) -> u16 {
        match self {
            Self::Http => 80,
            Self::Https => 443,
        }
    }
}

/// The client of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientInfo {
    /// Address of the client, as reported by a trusted proxy if there is one. Never an IPv4-mapped
    /// IPv6 address.
    pub address: IpAddr,
    /// Scheme that the client used, as reported by a trusted proxy if there is one.
    pub scheme: Scheme,
}
