//! The resolver of one container. Its sockets are bound to 127.0.0.11:53 in the container's network namespace. Queries for
//! names of the cluster are answered at once, others are forwarded by tasks of their own.

mod batch;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::batch::{BATCH_SIZE, receive, send_batch};
use crate::cache::Cache;
use crate::catalog::Catalog;
use crate::forward::{forward, read_message, write_message};
use crate::handler::{Decision, Transport, error_response, handle_query};

/// Most queries of one container that are forwarded at a time, which limits sockets and memory (64 KiB each). Others are
/// refused: then clients try their next server, and do not take the name for one that does not exist.
const MAX_FORWARDS: usize = 128;

/// Most TCP connections of one container. Others wait in the listener's backlog.
const MAX_CONNECTIONS: usize = 32;

/// How long a TCP client may be idle, or take to receive a reply.
const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after a failure, for example for lack of memory, so that it is not repeated at once.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Number of consecutive failures after which the resolver ends, which takes two seconds.
const MAX_ERRORS: u32 = 100;

/// Questions that the resolvers of this process were asked.
static QUERY_COUNT: AtomicU64 = AtomicU64::new(0);

/// How many questions the resolvers of this process were asked.
pub fn query_count() -> u64 {
    QUERY_COUNT.load(Ordering::Relaxed)
}

/// How the names of one container are resolved. Processes of other versions read this, so new fields need a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    /// Ids of its networks. The first one that has a name answers it.
    pub networks: Vec<String>,
    /// The container's own stack, whose names come before all others. Empty if it is in none.
    pub stack: String,
    /// The container's `ndots` resolver option, see [`answer`].
    pub ndots: u8,
    /// Servers for other names, in order. Without any, such queries fail (`SERVFAIL`).
    pub upstreams: Vec<SocketAddr>,
    /// Whether all its networks are internal. Then nothing is forwarded.
    pub internal: bool,
}

/// Why a resolver has ended before it was stopped. The container needs a new one, with new sockets.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// A socket could not be used on the runtime.
    #[error("cannot use the resolver's {socket} socket")]
    Setup { socket: &'static str, source: std::io::Error },
    /// Receiving or accepting has failed too often.
    #[error("the resolver's {socket} socket keeps failing")]
    TooManyErrors { socket: &'static str, source: std::io::Error },
}

struct Resolver {
    scope: Scope,
    // A copy of the servers in the scope, which the keys of the cache share.
    upstreams: Arc<[SocketAddr]>,
    catalog: Catalog,
    cache: Cache,
    forwards: Semaphore,
}

/// Resolves names for one container until `stop`. Then it returns when all queries in progress are answered, which takes some
/// seconds at most. Dropping the future ends them at once. Another resolver may use the same sockets meanwhile.
pub async fn serve(
    udp: std::net::UdpSocket,
    tcp: std::net::TcpListener,
    scope: Scope,
    catalog: Catalog,
    cache: Cache,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let udp =
        Arc::new(register_socket("UDP", udp, |s| s.set_nonblocking(true), UdpSocket::from_std)?);
    let tcp = register_socket("TCP", tcp, |s| s.set_nonblocking(true), TcpListener::from_std)?;
    let (upstreams, forwards) = (scope.upstreams.as_slice().into(), Semaphore::new(MAX_FORWARDS));
    let resolver = Arc::new(Resolver { scope, upstreams, catalog, cache, forwards });
    let lifecycle = Lifecycle { stop, abort: CancellationToken::new(), tasks: TaskTracker::new() };
    // Ends the queries when the future is dropped.
    let _guard = lifecycle.abort.clone().drop_guard();
    let result = tokio::try_join!(
        udp_loop(&udp, &resolver, &lifecycle),
        tcp_loop(tcp, &resolver, &lifecycle)
    );
    if result.is_err() {
        // The failure of one socket also ends the queries of the other one.
        lifecycle.abort.cancel();
    }
    lifecycle.tasks.close();
    lifecycle.tasks.wait().await;
    result.map(drop)
}

/// The end of a resolver.
struct Lifecycle {
    /// Cancelled when no more queries are to be received.
    stop: CancellationToken,
    /// Cancelled when the queries in progress are to end.
    abort: CancellationToken,
    /// Queries in progress that are forwarded, and TCP connections.
    tasks: TaskTracker,
}

fn register_socket<S, T>(
    socket: &'static str,
    std: S,
    set_nonblocking: impl FnOnce(&S) -> std::io::Result<()>,
    register: impl FnOnce(S) -> std::io::Result<T>,
) -> Result<T, ServeError> {
    set_nonblocking(&std)
        .and_then(|()| register(std))
        .map_err(|source| ServeError::Setup { socket, source })
}

impl Resolver {
    fn handle(&self, query: &[u8], transport: Transport) -> Decision {
        QUERY_COUNT.fetch_add(1, Ordering::Relaxed);
        let zones = self.catalog.visible_zones(&self.scope.stack, &self.scope.networks);
        handle_query(query, transport, &zones, self.scope.ndots, &mut rand::rng())
    }

    /// The reply of an upstream server. That a name does not exist is passed on only if the names of all networks are known: a
    /// daemon that has just started may not have sent them yet.
    async fn forward(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let reply = self.upstream_reply(query, transport).await?;
        if is_nxdomain(&reply) && !self.catalog.has_all(&self.scope.networks) {
            return error_response(query, ResponseCode::ServFail);
        }
        Some(reply)
    }

    async fn upstream_reply(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        if self.scope.internal {
            return forward(query, transport, &[]).await;
        }
        let upstreams = &self.upstreams;
        if let Some(cached) = self.cache.get(upstreams, transport, query, Instant::now()) {
            return Some(cached);
        }
        let Ok(_permit) = self.forwards.try_acquire() else {
            return error_response(query, ResponseCode::Refused);
        };
        let reply = forward(query, transport, upstreams).await?;
        self.cache.put(upstreams, transport, query, &reply, Instant::now());
        Some(reply)
    }
}

fn is_nxdomain(reply: &[u8]) -> bool {
    reply.get(3).is_some_and(|byte| byte & 0x0f == ResponseCode::NXDomain.low())
}

async fn udp_loop(
    socket: &Arc<UdpSocket>,
    resolver: &Arc<Resolver>,
    lifecycle: &Lifecycle,
) -> Result<(), ServeError> {
    let (mut replies, mut errors) = (Vec::with_capacity(BATCH_SIZE), 0);
    let mut stopped = pin!(lifecycle.stop.cancelled());
    loop {
        let on_query = |query: &[u8], client| match resolver.handle(query, Transport::Udp) {
            Decision::Drop => {}
            Decision::Reply(reply) => replies.push((reply, client)),
            Decision::Forward => forward_udp(socket, resolver, lifecycle, (query.to_vec(), client)),
        };
        // It stops only between two batches, so that each query that was received is answered.
        let received = tokio::select! {
            biased;
            () = &mut stopped => return Ok(()),
            received = receive(socket, on_query) => received,
        };
        if let Err(source) = received {
            backoff_or_fail("UDP", &mut errors, source).await?;
            continue;
        }
        errors = 0;
        let sent = send_batch(socket, &replies);
        for (reply, client) in replies.drain(..).skip(sent) {
            send(socket, &reply, client).await;
        }
    }
}

/// Forwards a query in a task of its own.
fn forward_udp(
    socket: &Arc<UdpSocket>,
    resolver: &Arc<Resolver>,
    lifecycle: &Lifecycle,
    (query, client): (Vec<u8>, SocketAddr),
) {
    let (socket, resolver) = (Arc::clone(socket), Arc::clone(resolver));
    lifecycle.tasks.spawn(lifecycle.abort.clone().run_until_cancelled_owned(async move {
        if let Some(reply) = resolver.forward(&query, Transport::Udp).await {
            send(&socket, &reply, client).await;
        }
    }));
}

/// A failure is only logged: the client repeats a query without a reply.
async fn send(socket: &UdpSocket, reply: &[u8], client: SocketAddr) {
    if let Err(error) = socket.send_to(reply, client).await {
        tracing::debug!(%client, %error, "could not send a reply of the resolver");
    }
}

async fn tcp_loop(
    listener: TcpListener,
    resolver: &Arc<Resolver>,
    lifecycle: &Lifecycle,
) -> Result<(), ServeError> {
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut errors = 0;
    loop {
        let accepted = lifecycle.stop.run_until_cancelled(async {
            // The semaphore is never closed, so waiting for a slot cannot fail.
            let slot = Arc::clone(&slots).acquire_owned().await.ok();
            (slot, listener.accept().await)
        });
        let Some((slot, accepted)) = accepted.await else { return Ok(()) };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(source) => {
                backoff_or_fail("TCP", &mut errors, source).await?;
                continue;
            }
        };
        errors = 0;
        let resolver = Arc::clone(resolver);
        let stop = lifecycle.stop.clone();
        lifecycle.tasks.spawn(lifecycle.abort.clone().run_until_cancelled_owned(async move {
            let _slot = slot;
            if let Err(error) = serve_connection(stream, &resolver, &stop).await {
                tracing::debug!(%error, "a TCP connection to the resolver has failed");
            }
        }));
    }
}

/// Answers the queries of one connection, until the client closes it or is idle for too long, or the resolver stops.
async fn serve_connection(
    mut stream: TcpStream,
    resolver: &Resolver,
    stop: &CancellationToken,
) -> std::io::Result<()> {
    while !stop.is_cancelled() {
        let Ok(query) = tokio::time::timeout(TCP_IDLE_TIMEOUT, read_message(&mut stream)).await
        else {
            return Ok(());
        };
        let query = query?;
        let reply = match resolver.handle(&query, Transport::Tcp) {
            Decision::Drop => return Ok(()),
            Decision::Reply(reply) => Some(reply),
            Decision::Forward => resolver.forward(&query, Transport::Tcp).await,
        };
        let Some(reply) = reply else { return Ok(()) };
        match tokio::time::timeout(TCP_IDLE_TIMEOUT, write_message(&mut stream, &reply)).await {
            Ok(written) => written?,
            Err(_) => return Ok(()),
        }
    }
    Ok(())
}

async fn backoff_or_fail(
    socket: &'static str,
    errors: &mut u32,
    source: std::io::Error,
) -> Result<(), ServeError> {
    *errors += 1;
    if *errors >= MAX_ERRORS {
        return Err(ServeError::TooManyErrors { socket, source });
    }
    tokio::time::sleep(RETRY_DELAY).await;
    Ok(())
}

#[cfg(test)]
mod tests;
