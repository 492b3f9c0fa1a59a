//! Unix sockets.

use std::io;
use std::path::Path;

use tokio::net::UnixStream;

/// Connects to the Unix socket at `path`. Fails with [`io::ErrorKind::Unsupported`] if the platform
/// has none.
pub async fn connect(path: impl AsRef<Path>) -> io::Result<UnixStream> {
    UnixStream::connect(path).await
}
