//! The daemon's connection to one `swarmd-proxy` process. All functions are blocking.

use std::collections::HashMap;
use std::io;
use std::net::TcpListener;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use swarm_supervisor::{Client, Supervisor, is_disconnected, socket_dir};

use super::listener;
use crate::client::Scheme;
use crate::protocol::update::ConfigItems;
use crate::protocol::{Request, Response, Status};

/// Connection to a process, and the state that the process is known to have.
pub(super) struct Connection {
    client: Client<Request>,
    pub status: Status,
    /// `None` until the daemon has sent a complete configuration.
    config: Option<ConfigItems>,
    /// The invalid parts of `config`.
    pub config_errors: Vec<String>,
    /// Whether the process may have requests to former backends.
    may_be_draining: bool,
    ports: HashMap<Scheme, u16>,
}

impl Connection {
    /// Initializes the connection to a process that sends its wake requests to `wake_socket`.
    pub fn new(mut client: Client<Request>, wake_socket: BorrowedFd<'_>) -> io::Result<Self> {
        let status = client.call(&Request::Status, &[])?.0.status;
        client.call(&Request::SetWakeSocket, &[wake_socket])?;

        Ok(Self {
            client,
            status,
            config: None,
            config_errors: Vec::new(),
            may_be_draining: true,
            ports: HashMap::new(),
        })
    }

    /// Connects to the process at `path`. Returns `None` and removes the socket if the process has
    /// exited or was hung.
    pub fn adopt(
        path: &Path,
        supervisor: &Supervisor,
        wake_socket: BorrowedFd<'_>,
    ) -> io::Result<Option<Self>> {
        if let Some(client) = supervisor.adopt(path)? {
            match Self::new(client, wake_socket) {
                Ok(connection) => return Ok(Some(connection)),
                Err(error) if is_disconnected(&error) => {}
                // A timeout is no reason to kill a process that has just passed the liveness check.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, "killing incompatible swarmd-proxy");
                    Client::<Request>::connect(path)?.kill()?;
                }
            }
        }

        socket_dir::remove(path)?;
        Ok(None)
    }

    pub fn socket_path(&self) -> &Path {
        self.client.socket_path()
    }

    /// Returns `false` if a request received no response.
    pub fn is_open(&self) -> bool {
        self.client.is_open()
    }

    pub fn call(&mut self, request: &Request) -> io::Result<Response> {
        Ok(self.client.call(request, &[])?.0)
    }

    /// Sends the difference from the process's configuration, and waits until it has taken effect.
    pub fn configure(&mut self, config: &ConfigItems) -> io::Result<()> {
        // If a part fails, the configuration is unknown, and the next call sends all items.
        let updates = config.updates_from(self.config.take().as_ref());
        for update in updates {
            self.may_be_draining = true;
            self.config_errors = self.call(&Request::Update(update))?.config_errors;
        }
        self.config = Some(config.clone());
        Ok(())
    }

    /// Returns the IDs of the former backends that still process requests.
    pub fn draining_tasks(&mut self) -> io::Result<Vec<String>> {
        if !self.may_be_draining {
            return Ok(Vec::new());
        }

        let tasks = self.call(&Request::Draining)?.draining_tasks;
        self.may_be_draining = !tasks.is_empty();
        Ok(tasks)
    }

    /// Passes `listener` to the process, unless it already serves that port.
    pub fn serve(&mut self, scheme: Scheme, listener: &TcpListener) -> io::Result<()> {
        let port = listener.local_addr()?.port();
        if self.ports.get(&scheme) != Some(&port) {
            self.client.call(&Request::Serve(scheme), &[listener.as_fd()])?;
            self.ports.insert(scheme, port);
        }
        Ok(())
    }

    /// Returns a duplicate of the process's listener.
    pub fn listener(&mut self, scheme: Scheme) -> io::Result<Option<TcpListener>> {
        if self.status.is_retiring {
            return Ok(None);
        }

        let (_, mut fds) = self.client.call(&Request::Listener(scheme), &[])?;
        let Some(socket) = fds.pop().map(TcpListener::from) else { return Ok(None) };
        if let Some(port) = listener::port(&socket) {
            self.ports.insert(scheme, port);
        }
        Ok(Some(socket))
    }

    /// Makes the process close its listeners, and exit when its connections have ended.
    pub fn retire(&mut self) -> io::Result<()> {
        if !self.status.is_retiring {
            // A process without connections may exit before it responds.
            if let Err(error) = self.call(&Request::Retire)
                && !is_disconnected(&error)
            {
                return Err(error);
            }
            self.status.is_retiring = true;
        }
        Ok(())
    }
}
