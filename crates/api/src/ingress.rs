//! The HTTP ingress: routes, their certificates and sign-in, and the nodes that serve them.

pub mod certificate;
pub mod latency;
pub mod proxy_node;
pub mod route;
pub mod site;
