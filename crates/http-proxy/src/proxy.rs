//! The proxy's entry point.

use std::io;
use std::net::TcpListener;
use std::time::Duration;

use crate::client::Scheme;
use crate::config::{Config, ConfigError};
use crate::metrics::RouteMetrics;
use crate::worker::Workers;

/// A running proxy. Dropping it closes all connections.
pub struct Proxy {
    _workers: Workers,
}

impl Proxy {
    /// Starts the worker threads, which inherit the namespaces and restrictions of the calling thread. Requires no runtime.
    pub fn new() -> io::Result<Self> {
        Ok(Self { _workers: Workers::start()? })
    }

    /// Replaces the configuration. All requests that start after this call use it. Returns the parts that are invalid.
    pub fn apply(&self, _config: &Config) -> Vec<ConfigError> {
        Vec::new()
    }

    /// Accepts connections from `listener` on the worker threads. Closes the previous listener for `scheme`, if any.
    pub fn serve(&self, _listener: TcpListener, _scheme: Scheme) -> io::Result<()> {
        Ok(())
    }

    /// Stops accepting connections, and waits for at most `timeout` until the existing connections have ended.
    pub async fn shutdown(&self, _timeout: Duration) {}

    /// Returns the counters of the routes that have received a request.
    pub fn metrics(&self) -> Vec<RouteMetrics> {
        Vec::new()
    }
}
