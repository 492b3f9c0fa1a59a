//! The daemon's end of the connection to `swarmd-wireguard`: one request and one answer at a time. A file descriptor may come
//! with a request.

use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::protocol::{Request, Status};

/// Name of the socket in its folder.
const SOCKET: &str = "control.sock";
/// An answer takes no longer than this.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to the process.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
}

impl Client {
    /// Connects to the process that serves `dir`.
    pub fn connect(dir: &Path) -> io::Result<Self> {
        Ok(Self { stream: swarm_supervisor::connect(&socket_path(dir), TIMEOUT)? })
    }

    /// Sends a request, with a file if it needs one, and waits for the answer.
    pub fn request(
        &mut self,
        request: &Request,
        file: Option<BorrowedFd<'_>>,
    ) -> io::Result<Status> {
        swarm_supervisor::write(&mut self.stream, request, file.as_slice())?;
        Ok(swarm_supervisor::read(&mut self.stream)?.0)
    }

    /// Waits until the process closes the connection, which it does when it ends.
    pub fn wait_exit(&mut self) {
        swarm_supervisor::wait_closed(&mut self.stream);
    }
}

/// Where the process that serves `dir` listens.
pub(crate) fn socket_path(dir: &Path) -> PathBuf {
    dir.join(SOCKET)
}
