//! Client for the `swarmd-wireguard` control socket. Requests are sequential and may carry a file descriptor.

use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::protocol::{Request, Status};

/// File name of the control socket.
const SOCKET_NAME: &str = "control.sock";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to the `swarmd-wireguard` process.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
}

impl Client {
    /// Connects to the process that serves `dir`.
    pub fn connect(dir: &Path) -> io::Result<Self> {
        Ok(Self { stream: swarm_supervisor::connect(&socket_path(dir), RESPONSE_TIMEOUT)? })
    }

    /// Sends a request with an optional file descriptor and waits for the response.
    pub fn request(
        &mut self,
        request: &Request,
        file: Option<BorrowedFd<'_>>,
    ) -> io::Result<Status> {
        swarm_supervisor::send_message(&mut self.stream, request, file.as_slice())?;
        Ok(swarm_supervisor::receive_message(&mut self.stream)?.0)
    }

    /// Waits until the process exits and closes the connection.
    pub fn wait_exit(&mut self) {
        swarm_supervisor::wait_closed(&mut self.stream);
    }
}

/// Returns the path of the control socket in `dir`.
pub(crate) fn socket_path(dir: &Path) -> PathBuf {
    dir.join(SOCKET_NAME)
}
