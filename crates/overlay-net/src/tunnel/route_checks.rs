//! Asks the tunnel process about the routes of traffic that bypasses it. The requests have a
//! separate connection, so that they do not wait for a reconciliation.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use swarm_supervisor::ipc;
use swarm_wireguard::protocol::{Request, Status};

const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct RouteChecks {
    socket_path: PathBuf,
    /// Unset before the first request, and after an error.
    stream: tokio::sync::Mutex<Option<UnixStream>>,
}

impl RouteChecks {
    pub(super) fn new(socket_path: PathBuf) -> Self {
        Self { socket_path, stream: tokio::sync::Mutex::default() }
    }

    /// Makes the process check its routes to `nodes`, and returns those that it doubts so far.
    pub async fn find_doubted(&self, nodes: BTreeSet<String>) -> io::Result<BTreeSet<String>> {
        let mut idle = self.stream.lock().await;
        let (previous, path) = (idle.take(), self.socket_path.clone());

        let exchange = move || -> io::Result<_> {
            let mut stream = previous.map_or_else(|| UnixStream::connect(path), Ok)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            ipc::send_message(&mut stream, &Request::CheckRoutes(nodes), &[])?;
            let (status, _) = ipc::receive_message::<Status>(&mut stream)?;
            Ok((stream, status.doubted))
        };
        let (stream, doubted) = tokio::task::spawn_blocking(exchange).await??;
        *idle = Some(stream);
        Ok(doubted)
    }
}
