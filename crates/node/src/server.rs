//! The node's gRPC listeners: the cluster port, the local Unix socket, and the port for remote
//! clients. Each connection is served within the budget of its caller.

pub mod callers;
pub mod clients;
pub mod cluster_port;
pub mod connection;
mod decoded_size;
mod grpc;
pub mod peer;
pub mod reverse;
pub mod router;
pub mod rpc_metrics;

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_api::DockerSocket;
use swarm_budget::{Budgets, Tier};
use swarm_ca::Caller;
use swarm_engine::Engine;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::server::grpc::Http2Server;
use crate::server::peer::Peer;
use crate::server::router::Router;

/// Delay after a failed `accept`, because an immediate retry would fail again, for example if file
/// descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Error returned for a `--host` that is not a Unix socket with an absolute path.
#[derive(Debug, thiserror::Error)]
#[error("invalid host \"{0}\": expected unix:///PATH")]
pub struct InvalidHost(String);

/// Parses a `unix:///path` host and returns the socket path.
pub fn socket_path(host: &str) -> Result<PathBuf, InvalidHost> {
    match host.strip_prefix("unix://") {
        Some(path) if path.starts_with('/') => Ok(PathBuf::from(path)),
        _ => Err(InvalidHost(host.to_owned())),
    }
}

/// Binds a Unix socket for root on this host. Replaces a stale socket, and fails if another daemon
/// is listening on it.
pub async fn bind_local(path: &Path) -> io::Result<UnixListener> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)?;
    }

    if tokio::net::UnixStream::connect(path).await.is_ok() {
        let message = format!("another daemon is listening on {}", path.display());
        return Err(io::Error::new(io::ErrorKind::AddrInUse, message));
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o660))?;
    Ok(listener)
}

/// Accepts the next connection from a process that is permitted to use the local socket. A
/// container is permitted only if it has full Docker API access.
async fn accept_local(listener: &UnixListener, engine: &Engine) -> io::Result<(UnixStream, Peer)> {
    loop {
        let (stream, _) = listener.accept().await?;
        let peer = peer::identify(engine, &stream).await;
        match peer.access {
            DockerSocket::Full | DockerSocket::Default => return Ok((stream, peer)),
            DockerSocket::ReadOnly | DockerSocket::Off => {}
        }
    }
}

/// Serves `router` on the local socket until canceled.
pub async fn serve_local(
    listener: UnixListener,
    engine: Engine,
    router: Router,
    budgets: Budgets,
    cancel: CancellationToken,
) {
    let connections = TaskTracker::new();
    while let Some(accepted) = cancel.run_until_cancelled(accept_local(&listener, &engine)).await {
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept connection on local socket");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };

        let account = budgets.account(peer.caller(Tier::Admin));
        let router = router.clone();
        let http2 =
            Http2Server { account: account.clone(), keepalive: None, cancel: cancel.clone() };
        connections.spawn(http2.serve(stream, move |mut request| {
            request.extensions_mut().insert(Caller::Local);
            grpc::call(account.clone(), router.clone(), request)
        }));
    }

    drop(listener);
    connections.close();
    connections.wait().await;
}
