//! The HTTP ingress.

mod availability;
mod certificates;
mod routes;
