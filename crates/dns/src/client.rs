//! The agent's connection to `swarmd-dns`. It carries one request and one answer at a time, with files if the request has any.
//!
//! The process closes all connections when the sockets of a container have failed. The agent then connects again and asks for the
//! status.

use std::io;
use std::net::Shutdown;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use crate::protocol::{Request, Response};

/// How long an answer may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to the process.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
}

impl Client {
    /// Connects to the process whose socket is at `path`.
    pub fn connect(path: &Path) -> io::Result<Self> {
        Ok(Self { stream: swarm_supervisor::connect(path, RESPONSE_TIMEOUT)? })
    }

    /// Sends a request and waits for the answer. A request that is refused is an error.
    pub fn call(
        &mut self,
        request: &Request,
        fds: &[BorrowedFd<'_>],
    ) -> io::Result<(Response, Vec<OwnedFd>)> {
        swarm_supervisor::write(&mut self.stream, request, fds)?;
        let (response, fds) = swarm_supervisor::read::<Response>(&mut self.stream)?;
        match response.error {
            Some(message) => Err(io::Error::other(message)),
            None => Ok((response, fds)),
        }
    }

    /// A copy of the connection, by which another thread can wait for its end or close it.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { stream: self.stream.try_clone()? })
    }

    /// Waits until either side closes the connection.
    pub fn wait_closed(&mut self) {
        swarm_supervisor::wait_closed(&mut self.stream);
    }

    /// Closes the connection and its copies.
    pub fn close(&self) {
        // This fails only if the connection is closed already.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}
