//! A user's connection to the managers. An unresponsive connection is replaced by a new one, which may reach a different
//! manager.

use std::sync::Arc;

use parking_lot::Mutex;
use swarm_client::Client;

/// Creates a client. The client connects lazily on the first call.
pub type ConnectFn = dyn Fn() -> Client + Send + Sync;

/// A replaceable connection. Clones share the same client.
#[derive(Clone)]
pub struct Connection {
    connect: Arc<ConnectFn>,
    current: Arc<Mutex<Client>>,
}

impl Connection {
    /// Creates a connection, calling `connect` for the initial client.
    pub fn new(connect: Arc<ConnectFn>) -> Self {
        let current = Arc::new(Mutex::new(connect()));
        Self { connect, current }
    }

    /// Returns the current client.
    pub fn client(&self) -> Client {
        self.current.lock().clone()
    }

    /// Replaces the client for subsequent calls.
    pub fn reconnect(&self) {
        let next = (self.connect)();
        *self.current.lock() = next;
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}
