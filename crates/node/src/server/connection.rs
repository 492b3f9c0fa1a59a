//! Connections on the nodes' port: how many there may be at once, and how long one may stay without a request.
//!
//! Everybody who reaches the port gets a connection, because a node that joins has no certificate yet. Limits by origin
//! keep one host from using up all connections.

use std::any::Any;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_budget::{Activity, Budgets, ConnectionLimit, origin};
use swarm_ca::{Caller, Connection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::codegen::http::Extensions;
use tonic::transport::server::{Connected, TcpConnectInfo};

/// Connections without a certificate: enough for all nodes of a cluster that join or come back at once.
const MAX_ANONYMOUS: usize = 512;
/// Connections without a certificate from one address, behind which may be a whole site.
const MAX_ANONYMOUS_PER_ADDRESS: usize = 64;
/// Connections of one node. Those that a manager opens for its users do not count.
const MAX_PER_NODE: usize = 1024;
/// A connection without a request ends after this time: nobody connects without a question.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection without a certificate ends after this time, in which a node gets one.
const ANONYMOUS_LIFETIME: Duration = Duration::from_secs(60);

/// The limits of a listener. Clones share them.
#[derive(Clone)]
pub struct Admission {
    anonymous: ConnectionLimit<IpAddr>,
    nodes: ConnectionLimit<String>,
}

impl Admission {
    pub fn new(budgets: &Budgets) -> Self {
        Self {
            anonymous: budgets.connection_limit(
                "anonymous",
                MAX_ANONYMOUS,
                MAX_ANONYMOUS_PER_ADDRESS,
            ),
            nodes: budgets.connection_limit("node", usize::MAX, MAX_PER_NODE),
        }
    }

    /// Returns `None` if too many connections of this kind are open.
    pub fn admit(&self, connection: Connection, remote: SocketAddr) -> Option<LimitedConnection> {
        let caller = connection.connect_info();
        let (permit, activity, lifetime): (Box<dyn Any + Send>, _, _) = match &caller {
            Caller::Node { node_id, .. } => {
                let permit = self.nodes.acquire(node_id.clone())?;
                let activity = permit.activity.clone();
                (Box::new(permit), activity, None)
            }
            Caller::Anonymous | Caller::Local | Caller::Client { .. } => {
                let permit = self.anonymous.acquire_unauthenticated(origin(remote.ip()))?;
                let activity = permit.activity.clone();
                (Box::new(permit), activity, Some(ANONYMOUS_LIFETIME))
            }
        };
        let expiry = Expiry::new(activity.clone(), lifetime);
        let permit = Arc::new(Mutex::new(Some(permit)));
        let info = ConnectionInfo { caller, remote, activity, permit };
        Some(LimitedConnection { connection, info, expiry })
    }
}

/// What each request knows of its connection.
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

    /// Returns the token that is cancelled when the connection loses its permit.
    pub fn evicted(&self) -> &CancellationToken {
        &self.activity.evicted
    }

    /// Stops counting the connection towards its peer's limit.
    pub fn release_permit(&self) {
        self.activity.mark_busy();
        self.permit.lock().take();
    }

    /// Notes a request, and puts into it who asks and from where. A node keeps its connection for the next request; for all
    /// others the answer's end is noted when what this returns is dropped.
    pub fn start_request(self, extensions: &mut Extensions) -> Option<RequestGuard> {
        self.activity.mark_busy();
        let remote_addr = Some(self.remote);
        extensions.insert(TcpConnectInfo { local_addr: None, remote_addr });
        let is_node = matches!(self.caller, Caller::Node { .. });
        extensions.insert(self.caller);
        (!is_node).then_some(RequestGuard(self.activity))
    }
}

/// A request that is being answered.
pub struct RequestGuard(Activity);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.mark_idle();
    }
}

/// Tells when a connection must end.
struct Expiry {
    activity: Activity,
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    timer: Option<Pin<Box<Sleep>>>,
    /// What is left of the lifetime after the time for the first request; `None` if there is no limit.
    remaining: Option<Duration>,
}

impl Expiry {
    fn new(activity: Activity, lifetime: Option<Duration>) -> Self {
        let timer = Some(Box::pin(tokio::time::sleep(FIRST_REQUEST_TIMEOUT)));
        let evicted = Box::pin(activity.evicted.clone().cancelled_owned());
        let remaining = lifetime.map(|lifetime| lifetime.saturating_sub(FIRST_REQUEST_TIMEOUT));
        Self { activity, evicted, timer, remaining }
    }

    /// Ready once the connection must end.
    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.evicted.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        while let Some(timer) = &mut self.timer {
            std::task::ready!(timer.as_mut().poll(cx));
            if !self.activity.has_requested() {
                return Poll::Ready(());
            }
            match self.remaining.take() {
                Some(Duration::ZERO) => return Poll::Ready(()),
                Some(remaining) => {
                    timer.as_mut().reset(Instant::now() + remaining);
                    self.remaining = Some(Duration::ZERO);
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
    expiry: Expiry,
}

impl LimitedConnection {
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
        // The server always waits for more to read, so this is the place where a connection can end by itself.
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

    /// Seconds after which a connection ends.
    async fn seconds_open(has_requested: bool, lifetime: Option<Duration>) -> Option<u64> {
        let start = Instant::now();
        let activity = Activity::default();
        if has_requested {
            activity.mark_busy();
        }
        let mut expiry = Expiry::new(activity, lifetime);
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

    #[tokio::test(start_paused = true)]
    async fn expires_when_permit_is_evicted() {
        let activity = Activity::default();
        let mut expiry = Expiry::new(activity.clone(), None);
        let expired = tokio::spawn(async move { poll_fn(|cx| expiry.poll_expired(cx)).await });
        tokio::task::yield_now().await;
        activity.evicted.cancel();
        let start = Instant::now();
        expired.await.unwrap();
        assert!(start.elapsed() < FIRST_REQUEST_TIMEOUT);
    }
}
