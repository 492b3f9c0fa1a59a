//! The HTTP ingress.

mod availability;
