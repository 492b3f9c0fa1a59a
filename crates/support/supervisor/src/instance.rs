//! A helper with one process and a fixed control socket, which is adopted or started on demand.

use std::io;
use std::path::PathBuf;

use crate::client::{Client, Protocol};
use crate::supervisor::Supervisor;

/// The process that listens on one control socket, whether or not it is currently running.
#[derive(Debug)]
pub struct Instance<P> {
    supervisor: Supervisor,
    socket_path: PathBuf,
    client: Option<Client<P>>,
}

impl<P: Protocol> Instance<P> {
    /// Creates an instance without connecting to it.
    pub fn new(supervisor: Supervisor, socket_path: PathBuf) -> Self {
        Self { supervisor, socket_path, client: None }
    }

    /// Returns the connection to the process. Reconnects if it was lost, and starts the process if
    /// it is not running.
    pub fn client(&mut self) -> io::Result<&mut Client<P>> {
        let client = match self.take_running()? {
            Some(client) => client,
            None => self.supervisor.start(&self.socket_path)?,
        };
        Ok(self.client.insert(client))
    }

    /// Returns whether the last request received a response.
    pub fn is_connected(&self) -> bool {
        self.client.as_ref().is_some_and(Client::is_open)
    }

    /// Stops the process if it is running.
    pub fn stop(&mut self) -> io::Result<()> {
        // A process that cannot be reached is treated as not running, like one that was never
        // started.
        let Ok(Some(client)) = self.take_running() else { return Ok(()) };
        self.supervisor.stop(client)
    }

    fn take_running(&mut self) -> io::Result<Option<Client<P>>> {
        match self.client.take().filter(Client::is_open) {
            Some(client) => Ok(Some(client)),
            None => self.supervisor.adopt(&self.socket_path),
        }
    }
}
