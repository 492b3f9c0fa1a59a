//! HTTP routes.

pub mod htpasswd;
pub mod middleware;
