//! Unix sockets, which tokio does not support on Windows.

use std::io;
use std::path::Path;

use tokio::io::Empty;

/// Fails. The type of the stream only satisfies the callers' bounds.
pub async fn connect(_path: impl AsRef<Path>) -> io::Result<Empty> {
    let message = "Unix sockets are not supported on Windows: select a cluster with 'swarmctl \
                   context use', or specify ssh://USER@HOST with -H";
    Err(io::Error::new(io::ErrorKind::Unsupported, message))
}
