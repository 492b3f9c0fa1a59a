//! HTTP ingress proxy. It terminates TLS, selects a route for each request, runs the route's
//! middleware and forwards the request to a task. It runs as a separate process (`swarmd-proxy`) so
//! that it survives daemon restarts.
//!
//! - [`proxy`]: the entry point, which applies a [`Config`] and serves listeners.
//! - `server`, `limits`: client connections. `handler`: the stages of a request.
//! - `request`: validation, normalization and forwarding headers.
//! - `snapshot`, `routing`, `protected_paths`, `certificates`, `host_map`: the compiled
//!   configuration.
//! - [`middleware`], [`access_log`]: the processing of a request between its route and its task.
//! - `site`: sign-in for routes.
//! - [`upstream`]: load balancing, retries and the connections to tasks. [`task_tls`]: TLS to a task.
//! - `interim`, `http2_stream`: what the connections to clients and to tasks have in common.
//! - [`process`]: the confined process; [`supervisor`]: the daemon's side; [`protocol`]: the
//!   messages between them.
//! - [`log_reader`]: the daemon's reader of the access log.
//! - [`worker`]: the threads that serve connections.
//! - [`body`], [`client`], [`response`]: types that all stages of a request use.
#![forbid(unsafe_code)]

pub mod access_log;
pub mod body;
mod certificates;
pub mod client;
pub mod config;
mod handler;
mod host_map;
mod http2_stream;
mod interim;
mod limits;
pub mod log_reader;
pub mod metrics;
pub mod middleware;
pub mod process;
pub mod program;
mod protected_paths;
pub mod protocol;
pub mod proxy;
mod request;
pub mod response;
mod routing;
mod server;
mod site;
mod snapshot;
pub mod supervisor;
pub mod task_tls;
#[cfg(test)]
mod tests;
pub mod upstream;
pub mod worker;

pub use body::{Body, BodyError};
pub use client::{ClientInfo, Scheme};
pub use config::{Config, ConfigError};
pub use metrics::{ProcessMetrics, RouteMetrics};
pub use proxy::Proxy;
// Exported for fuzzing.
pub use request::path;
