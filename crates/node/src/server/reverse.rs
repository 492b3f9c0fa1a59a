//! Both ends of reverse connections, which connect to workers that accept no inbound connections.
//! `proto/rpc/reverse.proto` describes the protocol.
//!
//! A worker listens for requests on the connection of its session. Each end opens a new connection
//! for the data, so that a transfer cannot delay heartbeats. If that manager stops accepting new
//! connections, the session survives, so a worker behind a router then listens on another one.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt, stream};
use swarm_access::error::status_cause;
use swarm_agent::session_state::{Connection, SessionState, next_connection};
use swarm_api::NodeRole;
use swarm_api::id::Id;
use swarm_ca::{Attempt, Credentials, Fallback, Transport};
use swarm_rpc::reverse_connections_client::ReverseConnectionsClient;
use swarm_rpc::{ReverseChunk, ReverseListenRequest};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, ReadHalf, WriteHalf};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::io::ReaderStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status, Streaming};

/// Bytes that each end buffers per direction, and the maximum size of a message.
const BUFFER_SIZE: usize = 64 << 10;
/// Maximum number of open connections from managers, and from workers. Together they stay below the
/// number of connections that a manager accepts from one node, so the session can always reconnect.
const MAX_FROM_MANAGERS: usize = 512;
const MAX_FROM_WORKERS: usize = 256;
/// Delay before a worker listens again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval at which a worker behind a router checks that its manager accepts connections.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// The reverse connections of a node.
#[derive(Clone)]
pub struct ReverseConnections {
    pub credentials: Credentials,
    pub session: watch::Receiver<SessionState>,
    /// Addresses of the known managers.
    pub managers: watch::Receiver<Vec<String>>,
    /// Runs the accepted connections, apart from the threads that send heartbeats.
    pub transfer_runtime: Handle,
}

impl ReverseConnections {
    /// Serves as the fallback of the node's connections, and passes the connections from other
    /// nodes to `accepted`. Dropping the future ends both.
    pub async fn run(self, accepted: mpsc::Sender<DuplexStream>) -> Infallible {
        let _registration = self.credentials.register_fallback(Arc::new(self.clone()));
        let mut listener = Listener {
            credentials: self.credentials.clone(),
            accepted,
            from_managers: Arc::new(Semaphore::new(MAX_FROM_MANAGERS)),
            from_workers: Arc::new(Semaphore::new(MAX_FROM_WORKERS)),
            connections: JoinSet::new(),
            transfer_runtime: self.transfer_runtime.clone(),
        };

        let mut session = self.session.clone();
        let mut current = next_session(&mut session, None).await;
        let mut listening_on = current.clone();
        loop {
            // The listener outlasts its session, which ends when the managers lose their quorum.
            listening_on = tokio::select! {
                next = next_session(&mut session, Some(&current)) => {
                    current = next;
                    current.clone()
                }
                other = self.wait_for_better_manager(&listening_on) => other,
                never = listener.run(&listening_on) => match never {},
            };
        }
    }

    /// Returns a connection to another manager once that of `current` accepts no new ones.
    async fn wait_for_better_manager(&self, current: &Connection) -> Connection {
        loop {
            sleep(PROBE_INTERVAL).await;
            if !self.is_translated_worker() || self.accepts_connections(&current.manager_addr).await
            {
                continue;
            }

            let managers = self.managers.borrow().clone();
            for addr in managers.into_iter().filter(|addr| *addr != current.manager_addr) {
                if self.accepts_connections(&addr).await
                    && let Ok(channel) = self.credentials.manager_channel(&addr)
                {
                    tracing::info!(manager = addr, "listening for connections on another manager");
                    return Connection { channel, manager_addr: addr, ..current.clone() };
                }
            }
        }
    }

    fn is_translated_worker(&self) -> bool {
        let session = self.session.borrow();
        let node = session.message.as_ref().and_then(|message| message.node.as_ref());
        node.is_some_and(|node| node.is_translated() && node.role() == NodeRole::Worker)
    }

    async fn accepts_connections(&self, manager_addr: &str) -> bool {
        self.credentials.probe_manager(manager_addr).await.is_ok()
    }
}

/// Waits for an open session other than `current`.
async fn next_session(
    session: &mut watch::Receiver<SessionState>,
    mut current: Option<&Connection>,
) -> Connection {
    loop {
        match next_connection(session, current).await {
            Some(next) => return next,
            None => current = None,
        }
    }
}

impl Fallback for ReverseConnections {
    fn attempt(&self, node_id: &str) -> Option<Attempt> {
        // Only workers listen for reverse connections.
        if self.session.borrow().is_manager(Id::new(node_id)) {
            return None;
        }

        let managers = self.managers.borrow().clone();
        Some(Box::pin(dial(self.credentials.clone(), managers, node_id.to_owned())))
    }
}

/// Requests a connection to the worker from all managers concurrently, because any of them may have
/// its session. The first success cancels the other attempts.
async fn dial(
    credentials: Credentials,
    managers: Vec<String>,
    worker_id: String,
) -> io::Result<Box<dyn Transport>> {
    let mut attempts = FuturesUnordered::new();
    for manager in managers {
        attempts.push(open(credentials.clone(), manager, Side::Dial, worker_id.clone()));
    }

    let mut failures = Vec::new();
    while let Some(result) = attempts.next().await {
        match result {
            Ok((stream, receiver)) => {
                let _receiver = AbortOnDropHandle::new(tokio::spawn(receiver.run()));
                return Ok(Box::new(DialedStream { stream, _receiver }));
            }
            Err(status) => failures.push(status),
        }
    }

    // Report the most specific error: that of the manager with the worker's session, then
    // `NotFound` from another manager, then a transport error. Only a status that the local
    // transport created has a source.
    let best = failures
        .iter()
        .min_by_key(|status| (status.source().is_some(), status.code() == Code::NotFound));
    let cause = best.map_or_else(|| "no manager is known".to_owned(), status_cause);
    Err(io::Error::other(cause))
}

/// The dialer's end. It owns its receiver, which a worker could otherwise keep alive forever.
struct DialedStream {
    stream: DuplexStream,
    _receiver: AbortOnDropHandle<()>,
}

impl AsyncRead for DialedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for DialedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Accepts reverse connections on a worker.
struct Listener {
    credentials: Credentials,
    accepted: mpsc::Sender<DuplexStream>,
    from_managers: Arc<Semaphore>,
    from_workers: Arc<Semaphore>,
    connections: JoinSet<()>,
    transfer_runtime: Handle,
}

impl Listener {
    /// Listens on the manager of `session` whenever this node is a worker.
    async fn run(&mut self, session: &Connection) -> Infallible {
        let mut identity_changes = self.credentials.subscribe_changes();
        loop {
            if self.credentials.identity().role == NodeRole::Manager {
                // The sender cannot be closed, because `self.credentials` owns it.
                let _ = identity_changes.changed().await;
                continue;
            }

            if let Err(status) = self.listen(session).await {
                tracing::debug!(reason = status.message(), "stopped listening for connections");
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Accepts the requests of one `Listen` call. Open connections outlive the call.
    async fn listen(&mut self, session: &Connection) -> Result<(), Status> {
        let mut client = ReverseConnectionsClient::new(session.channel.clone());
        let mut requests = client.listen(ReverseListenRequest {}).await?.into_inner();

        while let Some(request) = requests.message().await? {
            // Reap the finished connections, or the set would grow without bound.
            while self.connections.try_join_next().is_some() {}

            // Separate limits keep workers from using up the connections that managers need.
            let limit = if request.from_manager { &self.from_managers } else { &self.from_workers };
            let Ok(permit) = limit.clone().try_acquire_owned() else {
                tracing::warn!("ignoring connection request: too many open connections");
                continue;
            };

            let manager = session.manager_addr.clone();
            let opening = open(self.credentials.clone(), manager, Side::Accept, request.id);
            let accepted = self.accepted.clone();
            let connection = async move {
                let _until_closed = permit;
                match opening.await {
                    Ok((stream, receiver)) => {
                        if accepted.send(stream).await.is_ok() {
                            receiver.run().await;
                        }
                    }
                    Err(status) => {
                        tracing::debug!(reason = status.message(), "failed to accept connection");
                    }
                }
            };
            self.connections.spawn_on(connection, &self.transfer_runtime);
        }
        Ok(())
    }
}

/// An end of a reverse connection.
enum Side {
    Dial,
    Accept,
}

/// Opens one end on a new connection to `manager`. `target` is the worker's ID for a dial, and the
/// request's ID for an accept. The stream receives data only while the receiver runs.
async fn open(
    credentials: Credentials,
    manager: String,
    side: Side,
    target: String,
) -> Result<(DuplexStream, Receiver), Status> {
    let channel = credentials
        .manager_transfer_channel(&manager)
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let mut client = ReverseConnectionsClient::new(channel);

    // The caller uses one end of the pipe like a socket. The other end is connected to the messages
    // of the call.
    let (stream, remote) = tokio::io::duplex(BUFFER_SIZE);
    let (reader, writer) = tokio::io::split(remote);
    let outbound = chunks(target, ReaderStream::with_capacity(reader, BUFFER_SIZE));

    let response = match side {
        Side::Dial => client.dial(outbound).await?,
        Side::Accept => client.accept(outbound).await?,
    };
    Ok((stream, Receiver { inbound: response.into_inner(), writer }))
}

/// Returns the messages of a call: the target, followed by the data.
fn chunks(
    target: String,
    data: ReaderStream<ReadHalf<DuplexStream>>,
) -> impl Stream<Item = ReverseChunk> + Send + 'static {
    let first = ReverseChunk { target, ..ReverseChunk::default() };
    // Reading from a stream in memory cannot fail.
    let rest =
        data.map(|data| ReverseChunk { target: String::new(), data: data.unwrap_or_default() });
    stream::iter([first]).chain(rest)
}

/// Copies the data from the other end to the local stream.
struct Receiver {
    inbound: Streaming<ReverseChunk>,
    writer: WriteHalf<DuplexStream>,
}

impl Receiver {
    /// Runs until either end closes. TLS distinguishes a failure from a regular end of the stream.
    async fn run(mut self) {
        while let Ok(Some(chunk)) = self.inbound.message().await {
            if self.writer.write_all(&chunk.data).await.is_err() {
                return;
            }
        }
        let _ = self.writer.shutdown().await;
    }
}
