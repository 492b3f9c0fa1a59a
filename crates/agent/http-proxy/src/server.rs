//! Client connections: listeners, TLS, HTTP/1.1 and HTTP/2, limits and graceful shutdown.

mod connection;
mod context;
mod exchange;
mod handshake;
mod http1;
mod http2;
mod listener;
mod socket;
mod usage;
mod watchdog;

use std::collections::HashMap;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use swarm_budget::ConnectionLimit;
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::context::ServerContext;
use crate::client::Scheme;
use crate::handler::Handler;
use crate::limits::Limits;
use crate::worker::Workers;

/// Accepts connections and passes their requests to a [`Handler`].
pub struct Server {
    context: Arc<ServerContext>,
    /// The runtime of the accept loops.
    runtime: Handle,
    accept_loops: TaskTracker,
    /// Dropping a guard stops its accept loop.
    listeners: Mutex<HashMap<Scheme, DropGuard>>,
}

impl Server {
    pub fn new(handler: Arc<Handler>, limits: Limits, workers: &Workers) -> Self {
        let runtimes = workers.handles();
        let context = ServerContext {
            handler,
            limits,
            connections: ConnectionLimit::new(limits.connections, limits.connections_per_client),
            usage: Arc::default(),
            workers: runtimes.iter().map(|runtime| (runtime.clone(), TaskTracker::new())).collect(),
            shutdown: CancellationToken::new(),
            is_shutting_down: AtomicBool::new(false),
        };
        Self {
            context: Arc::new(context),
            runtime: runtimes[0].clone(),
            accept_loops: TaskTracker::new(),
            listeners: Mutex::default(),
        }
    }

    /// Accepts connections from `listener` instead of the previous listener for `scheme`.
    pub fn listen(&self, listener: TcpListener, scheme: Scheme) -> io::Result<()> {
        listener::configure(&listener)?;
        let _runtime = self.runtime.enter();
        let listener = tokio::net::TcpListener::from_std(listener)?;

        let stop = self.context.shutdown.child_token();
        self.listeners.lock().insert(scheme, stop.clone().drop_guard());
        let accept = listener::accept(self.context.clone(), listener, scheme);
        self.accept_loops.spawn(stop.run_until_cancelled_owned(accept));
        Ok(())
    }

    /// Returns the number of connections that were rejected or evicted at a connection limit.
    pub fn rejected_connections(&self) -> u64 {
        self.context.connections.rejections().snapshot().iter().map(|&(_, _, count)| count).sum()
    }

    /// Closes the listeners, asks the clients to reconnect, and waits until all connections have
    /// ended.
    pub async fn shutdown(&self) {
        self.context.is_shutting_down.store(true, Ordering::Relaxed);
        self.context.shutdown.cancel();

        let connections = self.context.workers.iter().map(|(_, connections)| connections);
        let trackers: Vec<_> = [&self.accept_loops].into_iter().chain(connections).collect();
        for tasks in trackers {
            tasks.close();
            tasks.wait().await;
        }
    }
}
