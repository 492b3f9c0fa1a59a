//! The HTTP ingress.

mod availability;
mod canary;
pub mod certificates;
mod https_tasks;
mod routes;
mod traefik;
