//! Tests of [`Upstreams`](super::Upstreams) with backends on loopback addresses.

mod balancing;
mod fixture;
mod holding;
mod https;
mod protocols;
mod retries;
mod timeouts;
