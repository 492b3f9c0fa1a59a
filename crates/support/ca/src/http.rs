//! Certificates for the hosts of HTTP routes.

mod authority;
mod chain;
mod request;
#[cfg(test)]
mod tests;

pub use authority::HttpAuthority;
pub use chain::{covers, parse_certificate, renewal_id};
pub use request::{new_key, signing_request, tls_alpn_certificate};
