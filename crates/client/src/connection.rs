//! Replaceable connection to the managers. An unresponsive connection is replaced by a new one,
//! which may reach a different manager.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::Client;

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
        Self::starting_with(connect(), connect)
    }

    /// Creates a connection that uses `client` until the first reconnect.
    pub(crate) fn starting_with(client: Client, connect: Arc<ConnectFn>) -> Self {
        Self { connect, current: Arc::new(Mutex::new(client)) }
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

/// Creates a connection that always uses the same client, which reopens its transport when that
/// fails.
impl From<Client> for Connection {
    fn from(client: Client) -> Self {
        Self::new(Arc::new(move || client.clone()))
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}
