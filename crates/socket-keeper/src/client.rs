//! The daemon's end of the connection to `swarmd-sockets`. While it is open, the process leaves the sockets to the daemon.
//! Blocks.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use crate::protocol::{FileId, Request, Response};

/// An answer takes no longer than this.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to the process.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
}

impl Client {
    /// Connects to the process that listens at `control`.
    pub fn connect(control: &Path) -> io::Result<Self> {
        Ok(Self { stream: swarm_supervisor::connect(control, TIMEOUT)? })
    }

    /// The socket that was bound to `path`; `None` if there is none, or if something else is at `path` now.
    pub fn take(&mut self, path: &Path) -> io::Result<Option<UnixListener>> {
        swarm_supervisor::write(&mut self.stream, &Request::Take { path: path.to_owned() }, &[])?;
        let (response, fds) = swarm_supervisor::read::<Response>(&mut self.stream)?;
        let is_current = response.file.is_some() && FileId::from_path(path).ok() == response.file;
        Ok(fds.into_iter().next().filter(|_| is_current).map(UnixListener::from))
    }

    /// Has the process keep a copy of `listener`, which is bound to `path`.
    pub fn store(&mut self, path: &Path, listener: impl AsFd) -> io::Result<()> {
        let request = Request::Store { path: path.to_owned(), file: FileId::from_path(path)? };
        swarm_supervisor::write(&mut self.stream, &request, &[listener.as_fd()])?;
        swarm_supervisor::read::<Response>(&mut self.stream).map(drop)
    }

    /// Ends the process.
    pub fn shutdown(mut self) -> io::Result<()> {
        swarm_supervisor::write(&mut self.stream, &Request::Shutdown, &[])?;
        swarm_supervisor::wait_closed(&mut self.stream);
        Ok(())
    }

    /// Waits until the process has ended, or the connection is closed from here.
    pub fn wait_closed(&mut self) {
        swarm_supervisor::wait_closed(&mut self.stream);
    }

    /// The same connection, to close it from elsewhere.
    pub fn try_clone_stream(&self) -> io::Result<UnixStream> {
        self.stream.try_clone()
    }
}
