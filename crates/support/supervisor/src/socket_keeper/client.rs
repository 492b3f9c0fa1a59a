//! Requests to `swarmd-sockets`. While a daemon is connected, the keeper process does not accept
//! connections on the stored sockets.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::path::Path;

use super::protocol::{FileId, Request};
use crate::client::Client;

impl Client<Request> {
    /// Returns the stored socket for `path`, or `None` if no socket is stored or the path now
    /// refers to a different file.
    pub fn fetch(&mut self, path: &Path) -> io::Result<Option<UnixListener>> {
        let (response, fds) = self.call(&Request::Take { path: path.to_owned() }, &[])?;

        let is_current = response.file.is_some() && FileId::from_path(path).ok() == response.file;
        if !is_current {
            return Ok(None);
        }
        Ok(fds.into_iter().next().map(UnixListener::from))
    }

    /// Stores a duplicate of `listener`, which is bound to `path`, in the keeper process.
    pub fn store(&mut self, path: &Path, listener: impl AsFd) -> io::Result<()> {
        let request = Request::Store { path: path.to_owned(), file: FileId::from_path(path)? };
        self.call(&request, &[listener.as_fd()]).map(drop)
    }
}
