//! HTTP ingress proxy. It terminates TLS, selects a route for each request, runs the route's middleware and forwards the
//! request to a task. It runs as a separate process (`swarmd-proxy`) so that it survives daemon restarts.
//!
//! - [`proxy`]: the entry point, which applies a [`Config`] and serves listeners.
//! - [`middleware`], [`access_log`]: the processing of a request between its route and its task.
//! - [`upstream`]: load balancing, retries and the connections to tasks.
//! - [`worker`]: the threads that serve connections.
//! - [`body`], [`client`], [`response`]: types that all stages of a request use.
#![forbid(unsafe_code)]

pub mod access_log;
pub mod body;
pub mod client;
pub mod config;
pub mod metrics;
pub mod middleware;
pub mod proxy;
pub mod response;
pub mod upstream;
pub mod worker;

pub use body::{Body, BodyError};
pub use client::{ClientInfo, Scheme};
pub use config::{Config, ConfigError};
pub use metrics::RouteMetrics;
pub use proxy::Proxy;
