//! Sign-in for routes. The managers sign a ticket for one host and one browser, and the proxy keeps
//! it in a cookie. A proxy can check tickets without the managers, but cannot create one. See
//! `docs/design/http-ingress.md`.
//!
//! - [`Gate`] checks tickets, and responds at the two paths that belong to sign-in.
//! - [`SignIn`] is the step of a route's middleware.
//! - [`Cookies`] are removed from every request before any other stage sees it.
//! - [`Access`] ends the streams and tunnels of a person who is revoked.

mod access;
mod cookies;
mod gate;
mod step;

pub use access::Access;
pub use cookies::Cookies;
pub use gate::Gate;
pub use step::SignIn;
