//! Blocking client for `swarmd-sockets`. While the client is connected, the keeper process does not accept connections
//! on the stored sockets.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use crate::protocol::{FileId, Request, Response};

/// Read and write timeout for requests.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Connection to the keeper process.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
}

impl Client {
    /// Connects to the control socket at `control_path`.
    pub fn connect(control_path: &Path) -> io::Result<Self> {
        Ok(Self { stream: swarm_supervisor::connect(control_path, TIMEOUT)? })
    }

    /// Returns the stored socket for `path`, or `None` if no socket is stored or the path now refers to a different file.
    pub fn fetch(&mut self, path: &Path) -> io::Result<Option<UnixListener>> {
        swarm_supervisor::send_message(
            &mut self.stream,
            &Request::Take { path: path.to_owned() },
            &[],
        )?;
        let (response, fds) = swarm_supervisor::receive_message::<Response>(&mut self.stream)?;
        let is_current = response.file.is_some() && FileId::from_path(path).ok() == response.file;
        Ok(fds.into_iter().next().filter(|_| is_current).map(UnixListener::from))
    }

    /// Stores a duplicate of `listener`, which is bound to `path`, in the keeper process.
    pub fn store(&mut self, path: &Path, listener: impl AsFd) -> io::Result<()> {
        let request = Request::Store { path: path.to_owned(), file: FileId::from_path(path)? };
        swarm_supervisor::send_message(&mut self.stream, &request, &[listener.as_fd()])?;
        swarm_supervisor::receive_message::<Response>(&mut self.stream).map(drop)
    }

    /// Shuts down the keeper process and waits for it to exit.
    pub fn shutdown(mut self) -> io::Result<()> {
        swarm_supervisor::send_message(&mut self.stream, &Request::Shutdown, &[])?;
        swarm_supervisor::wait_closed(&mut self.stream);
        Ok(())
    }

    /// Blocks until the keeper process exits or the connection is closed locally.
    pub fn wait_closed(&mut self) {
        swarm_supervisor::wait_closed(&mut self.stream);
    }

    /// Returns a second handle to the connection, so that another thread can close it.
    pub fn try_clone_stream(&self) -> io::Result<UnixStream> {
        self.stream.try_clone()
    }
}
