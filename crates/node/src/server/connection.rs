//! Connection limits and timeouts for the cluster port.
//!
//! Any host can connect, because a joining node has no certificate yet. Per-origin limits prevent a
//! single host from exhausting the available connections.

use std::any::Any;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_budget::{Activity, Budgets, ConnectionLimit, address_key};
use swarm_ca::{Caller, Connection, Traffic};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::codegen::http::Extensions;
use tonic::transport::server::{Connected, TcpConnectInfo};

/// Maximum number of anonymous connections, sized for all nodes of a cluster joining or rejoining
/// simultaneously.
const MAX_ANONYMOUS_CONNECTIONS: usize = 512;
/// Maximum number of anonymous connections from one address, which may be shared by an entire site.
const MAX_ANONYMOUS_PER_ADDRESS: usize = 64;
/// Maximum number of connections per node, excluding connections that a manager opens for its
/// users.
const MAX_CONNECTIONS_PER_NODE: usize = 1024;
/// A connection is closed if it sends no request within this timeout.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lifetime of an anonymous connection, long enough for a node to obtain a certificate.
const ANONYMOUS_LIFETIME: Duration = Duration::from_secs(60);

/// Connection limits of a listener. Clones share the limits.
#[derive(Clone)]
pub struct ConnectionLimits {
    anonymous: ConnectionLimit<IpAddr>,
    nodes: ConnectionLimit<String>,
}

impl ConnectionLimits {
    pub fn new(budgets: &Budgets) -> Self {
        Self {
            anonymous: budgets.connection_limit(
                "anonymous",
                MAX_ANONYMOUS_CONNECTIONS,
                MAX_ANONYMOUS_PER_ADDRESS,
            ),
            nodes: budgets.connection_limit("node", usize::MAX, MAX_CONNECTIONS_PER_NODE),
        }
    }

    /// Applies the connection limits and timeouts to `connection`. Returns `None` if too many
    /// connections of this kind are open.
    pub fn admit(&self, connection: Connection, remote: SocketAddr) -> Option<LimitedConnection> {
        let caller = connection.connect_info();
        // The permits of the two limits have different types, and only need to be dropped.
        let (permit, activity, lifetime): (Box<dyn Any + Send>, _, _) = match &caller {
            Caller::Node { node_id, .. } => {
                let permit = self.nodes.acquire(node_id.clone())?;
                let activity = permit.activity.clone();
                (Box::new(permit), activity, None)
            }
            Caller::Anonymous | Caller::Local | Caller::Client { .. } => {
                let permit = self.anonymous.acquire_unauthenticated(address_key(remote.ip()))?;
                let activity = permit.activity.clone();
                (Box::new(permit), activity, Some(ANONYMOUS_LIFETIME))
            }
        };

        let expiry = ConnectionExpiry::new(activity.clone(), lifetime);
        let permit = Arc::new(Mutex::new(Some(permit)));
        let info = ConnectionInfo { caller, remote, activity, permit };
        Some(LimitedConnection { connection, info, expiry })
    }
}

/// Connection metadata attached to each request.
#[derive(Clone)]
pub struct ConnectionInfo {
    caller: Caller,
    remote: SocketAddr,
    activity: Activity,
    permit: Arc<Mutex<Option<Box<dyn Any + Send>>>>,
}

impl ConnectionInfo {
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    pub fn remote(&self) -> SocketAddr {
        self.remote
    }

    /// Returns the token that is canceled when the connection loses its permit.
    pub fn evicted(&self) -> &CancellationToken {
        &self.activity.evicted
    }

    /// Stops counting the connection towards its peer's limit.
    pub fn release_permit(&self) {
        self.activity.mark_busy();
        self.permit.lock().take();
    }

    /// Records a request and adds the caller and remote address to `extensions`.
    ///
    /// Returns `None` for nodes, which keep their connection for later requests. For other callers,
    /// returns a guard that records the completion of the response on drop.
    pub fn start_request(self, extensions: &mut Extensions) -> Option<RequestGuard> {
        self.activity.mark_busy();

        let remote_addr = Some(self.remote);
        extensions.insert(TcpConnectInfo { local_addr: None, remote_addr });

        let is_node = matches!(self.caller, Caller::Node { .. });
        extensions.insert(self.caller);
        if is_node { None } else { Some(RequestGuard(self.activity)) }
    }
}

/// Marks a request as in flight until dropped.
pub struct RequestGuard(Activity);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.mark_idle();
    }
}

/// Tracks the deadlines and eviction of a connection.
struct ConnectionExpiry {
    activity: Activity,
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Expires first at the timeout for the first request, and then at the end of the lifetime.
    timer: Option<Pin<Box<Sleep>>>,
    /// Lifetime remaining after `timer` expires, or `None` if unlimited.
    remaining_lifetime: Option<Duration>,
}

impl ConnectionExpiry {
    fn new(activity: Activity, lifetime: Option<Duration>) -> Self {
        let timer = Some(Box::pin(tokio::time::sleep(FIRST_REQUEST_TIMEOUT)));
        let evicted = Box::pin(activity.evicted.clone().cancelled_owned());
        let remaining_lifetime =
            lifetime.map(|lifetime| lifetime.saturating_sub(FIRST_REQUEST_TIMEOUT));
        Self { activity, evicted, timer, remaining_lifetime }
    }

    /// Returns `Ready` when the connection must be closed.
    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.evicted.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }

        while let Some(timer) = &mut self.timer {
            std::task::ready!(timer.as_mut().poll(cx));
            if !self.activity.has_requested() {
                return Poll::Ready(());
            }

            match self.remaining_lifetime.take() {
                Some(Duration::ZERO) => return Poll::Ready(()),
                Some(remaining) => {
                    timer.as_mut().reset(Instant::now() + remaining);
                    self.remaining_lifetime = Some(Duration::ZERO);
                }
                None => self.timer = None,
            }
        }
        Poll::Pending
    }
}

/// A connection that counts towards the limits until it is dropped.
pub struct LimitedConnection {
    connection: Connection,
    info: ConnectionInfo,
    expiry: ConnectionExpiry,
}

impl LimitedConnection {
    pub fn traffic(&self) -> Traffic {
        self.connection.traffic()
    }

    pub fn info(&self) -> &ConnectionInfo {
        &self.info
    }
}

impl AsyncRead for LimitedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // The server always has a pending read, so failing the read closes the connection.
        if self.expiry.poll_expired(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.connection).poll_read(cx, buf)
    }
}

impl AsyncWrite for LimitedConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    /// Returns the number of seconds until a connection expires, if it does.
    async fn seconds_open(has_requested: bool, lifetime: Option<Duration>) -> Option<u64> {
        let start = Instant::now();
        let activity = Activity::default();
        if has_requested {
            activity.mark_busy();
        }
        let mut expiry = ConnectionExpiry::new(activity, lifetime);
        let expired = poll_fn(|cx| expiry.poll_expired(cx));
        let expired = tokio::time::timeout(Duration::from_secs(3600), expired).await;
        expired.ok().map(|()| start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn expires_idle_and_anonymous_connections() {
        assert_eq!(seconds_open(false, None).await, Some(10));
        assert_eq!(seconds_open(false, Some(ANONYMOUS_LIFETIME)).await, Some(10));
        assert_eq!(seconds_open(true, Some(ANONYMOUS_LIFETIME)).await, Some(60));
        assert_eq!(seconds_open(true, None).await, None);
    }

    #[test]
    fn connection_of_node_stays_busy_after_request() {
        let activity = Activity::default();
        let info = ConnectionInfo {
            caller: Caller::Node {
                node_id: "node".into(),
                role: swarm_api::NodeRole::Worker,
                cluster_id: "cluster".into(),
            },
            remote: SocketAddr::from(([192, 0, 2, 1], 1024)),
            activity: activity.clone(),
            permit: Arc::default(),
        };

        drop(info.start_request(&mut Extensions::new()));

        assert!(activity.busy_flag().load(std::sync::atomic::Ordering::Relaxed));
    }

    #[tokio::test(start_paused = true)]
    async fn expires_when_permit_is_evicted() {
        let activity = Activity::default();
        let mut expiry = ConnectionExpiry::new(activity.clone(), None);
        let expired = tokio::spawn(async move { poll_fn(|cx| expiry.poll_expired(cx)).await });
        tokio::task::yield_now().await;
        activity.evicted.cancel();
        let start = Instant::now();
        expired.await.unwrap();
        assert!(start.elapsed() < FIRST_REQUEST_TIMEOUT);
    }
}
