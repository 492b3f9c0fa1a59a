//! The connection to the managers in somebody's name. One that gives no answer is given up for another, which may lead to another
//! manager.

use std::sync::Arc;

use parking_lot::Mutex;
use swarm_client::Client;

/// Makes a connection. Nothing is sent before the first call.
pub type Connect = dyn Fn() -> Client + Send + Sync;

/// A connection that can be renewed. Clones share it.
#[derive(Clone)]
pub struct Connection {
    connect: Arc<Connect>,
    current: Arc<Mutex<Client>>,
}

impl Connection {
    /// Begins with the first connection that `connect` makes.
    pub fn new(connect: Arc<Connect>) -> Self {
        let current = Arc::new(Mutex::new(connect()));
        Self { connect, current }
    }

    /// The connection that counts at present.
    pub fn client(&self) -> Client {
        self.current.lock().clone()
    }

    /// From now on, calls go another way.
    pub fn reconnect(&self) {
        let next = (self.connect)();
        *self.current.lock() = next;
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Line").finish_non_exhaustive()
    }
}
