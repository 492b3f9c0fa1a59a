//! Tests of the whole proxy, with real clients and backends on loopback.

mod exhaustion;
mod fidelity;
mod forwarding;
pub(crate) mod harness;
mod lifecycle;
mod protocols;
mod site;
mod smuggling;
mod tls;
