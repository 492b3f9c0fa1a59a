//! Forwarding of requests to tasks. See `docs/design/http-ingress.md`.
//!
//! [`Upstreams`] holds the state that outlives a configuration: backends, their connections and
//! their counters. A route sends its requests to a [`Target`].
//!
//! - `service`, `balancer`, `health`, `sticky`: which backend receives a request, and how a request
//!   waits for one.
//! - `selection`: the attempts of one request, and whether a failed one is retried.
//! - `backend`, `pool`, `traffic`: connections, active requests and counters of one task.
//! - `socket`, `stream`, `http1`, `http2`, `transport`: one connection.
//! - `outgoing`, `upload`, `exchange`, `download`, `tunnel`, `timeouts`: one request and its
//!   response.

mod backend;
mod balancer;
mod download;
mod endpoint;
mod error;
mod exchange;
mod health;
mod http1;
mod http2;
mod outgoing;
mod pool;
mod registry;
mod selection;
mod service;
mod socket;
mod sticky;
mod stream;
mod target;
#[cfg(test)]
mod tests;
mod timeouts;
mod traffic;
mod transport;
mod tunnel;
mod upload;
mod waker;

pub use error::Error;
pub use registry::Upstreams;
pub use target::Target;
pub use tunnel::Tunnel;
