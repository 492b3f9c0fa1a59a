//! Client used by the agent to control `swarmd-dns`. Requests are synchronous and may carry file descriptors.
//!
//! The server closes all control connections when a container's sockets fail. The agent then reconnects and requests the status.

use std::io;
use std::net::Shutdown;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use crate::protocol::{Request, Response};

/// Response timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Control connection to the DNS server.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
}

impl Client {
    /// Connects to the control socket at `path`.
    pub fn connect(path: &Path) -> io::Result<Self> {
        Ok(Self { stream: swarm_supervisor::connect(path, RESPONSE_TIMEOUT)? })
    }

    /// Sends a request and waits for the response. Returns an error if the server rejects the request.
    pub fn call(
        &mut self,
        request: &Request,
        fds: &[BorrowedFd<'_>],
    ) -> io::Result<(Response, Vec<OwnedFd>)> {
        swarm_supervisor::send_message(&mut self.stream, request, fds)?;
        let (response, fds) = swarm_supervisor::receive_message::<Response>(&mut self.stream)?;
        match response.error {
            Some(message) => Err(io::Error::other(message)),
            None => Ok((response, fds)),
        }
    }

    /// Duplicates the connection so that another thread can wait on it or close it.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { stream: self.stream.try_clone()? })
    }

    /// Blocks until either side closes the connection.
    pub fn wait_closed(&mut self) {
        swarm_supervisor::wait_closed(&mut self.stream);
    }

    /// Shuts down the connection, including all duplicates.
    pub fn close(&self) {
        // Fails only if the connection is already closed.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}
