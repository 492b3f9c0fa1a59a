//! The HTTP ingress.

mod availability;
mod canary;
mod certificates;
mod routes;
mod traefik;
