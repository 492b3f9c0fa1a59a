//! The HTTP ingress.

mod availability;
mod canary;
pub mod certificates;
mod routes;
mod traefik;
