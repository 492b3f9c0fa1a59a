//! The proxy's entry point.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::access_log::AccessLog;
use crate::client::Scheme;
use crate::config::{Config, ConfigError};
use crate::handler::Handler;
use crate::limits::Limits;
use crate::metrics::ProcessMetrics;
use crate::server::Server;
use crate::snapshot::Compiler;
use crate::upstream::Upstreams;
use crate::worker::Workers;

/// A running proxy. Dropping it closes all connections.
pub struct Proxy {
    server: Server,
    handler: Arc<Handler>,
    upstreams: Upstreams,
    compiler: Mutex<Compiler>,
    access_log: Mutex<Option<mpsc::Receiver<String>>>,
    workers: Workers,
}

impl Proxy {
    /// Starts the worker threads, which inherit the namespaces and restrictions of the calling
    /// thread. Requires no runtime. The connection limit depends on the current limit for open
    /// files.
    pub fn new() -> io::Result<Self> {
        Self::with_limits(Limits::default())
    }

    pub(crate) fn with_limits(limits: Limits) -> io::Result<Self> {
        let workers = Workers::start()?;
        let (access_log, lines) = AccessLog::channel();
        let handler = Arc::new(Handler::new(access_log));
        Ok(Self {
            server: Server::new(handler.clone(), limits, &workers),
            handler,
            upstreams: Upstreams::new(),
            compiler: Mutex::new(Compiler::new().map_err(io::Error::other)?),
            access_log: Mutex::new(Some(lines)),
            workers,
        })
    }

    /// Replaces the configuration. All requests that start after this call use it. Returns the
    /// parts that are invalid. This parses certificates and patterns, so it must not run on a
    /// worker.
    pub fn apply(&self, config: &Config) -> Vec<ConfigError> {
        let mut compiler = self.compiler.lock();

        // A route can move between services, so both need their backends until the routes are
        // replaced.
        let mut errors = self.upstreams.update(&config.services);
        self.handler.replace(compiler.compile(config, &self.upstreams, &mut errors));
        self.upstreams.retain(&config.services);
        errors
    }

    /// Blocks until each worker thread has run a task.
    pub(crate) fn wait_for_workers(&self) {
        self.workers.wait_until_responsive();
    }

    /// Accepts connections from `listener` on the worker threads. Closes the previous listener for
    /// `scheme`, if any.
    pub fn serve(&self, listener: TcpListener, scheme: Scheme) -> io::Result<()> {
        self.server.listen(listener, scheme)
    }

    /// Stops accepting connections, and waits for at most `timeout` until the existing connections
    /// have ended.
    pub async fn shutdown(&self, timeout: Duration) {
        if tokio::time::timeout(timeout, self.server.shutdown()).await.is_err() {
            tracing::warn!("connections are still open after the shutdown timeout");
        }
    }

    /// Returns the counters of requests and connections.
    pub fn metrics(&self) -> ProcessMetrics {
        let mut routes = self.compiler.lock().metrics();
        routes.extend(self.handler.unrouted_metrics());
        ProcessMetrics { routes, rejected_connections: self.server.rejected_connections() }
    }

    /// Returns the services, which report their traffic, wake requests and draining tasks.
    pub fn upstreams(&self) -> &Upstreams {
        &self.upstreams
    }

    /// Returns the receiver of the access log's lines, on the first call.
    pub fn take_access_log(&self) -> Option<mpsc::Receiver<String>> {
        self.access_log.lock().take()
    }
}
