//! Listeners for the Docker API. Each listener authenticates its clients and determines their
//! access level.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use swarm_budget::Account;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

use crate::access::Access;
use crate::user::User;

/// Response sent when a caller exceeds its connection limit.
pub const TOO_MANY_CONNECTIONS_RESPONSE: &[u8] =
    b"HTTP/1.0 429 Too Many Requests\r\nContent-Type: application/json\r\n\r\n\
{\"message\":\"this client exceeded its budget: too many open connections\"}\n";

/// An admitted client connection.
#[derive(Debug)]
pub struct ClientConn<S> {
    pub stream: S,
    pub access: Access,
    /// Authenticated user, if any.
    pub user: Option<User>,
    /// Budget account that the connection is charged to, which also selects its runtime. If `None`,
    /// the connection is served on the current runtime without limits.
    pub account: Option<Account>,
    /// Whether a request is in progress. A listener at capacity may close idle connections.
    pub is_busy: Arc<AtomicBool>,
    /// Canceled when the connection is evicted in favor of another client, possibly during a
    /// request.
    pub evicted: CancellationToken,
}

/// A source of client connections.
pub trait Listener: Send + Sync + 'static {
    /// A connection that has not been authenticated yet.
    type Incoming: Send + 'static;
    /// Stream type of an admitted connection.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Accepts the next connection.
    fn accept(&self) -> impl Future<Output = io::Result<Self::Incoming>> + Send;

    /// Authenticates a connection. Returns `None` if it was rejected or handed to another handler.
    /// Runs concurrently with `accept`.
    fn admit(
        &self,
        incoming: Self::Incoming,
    ) -> impl Future<Output = Option<ClientConn<Self::Stream>>> + Send;

    /// Duplicates the socket, so that the server can distinguish a full disconnect from a
    /// half-close. Returns `None` if the transport cannot, in which case EOF is treated as a
    /// disconnect.
    fn dup_socket(_: &Self::Stream) -> Option<UnixStream> {
        None
    }
}

/// A Unix socket listener. Access is controlled by the socket's file permissions.
#[derive(Debug)]
pub struct UnixSocketListener {
    pub listener: UnixListener,
    pub access: Access,
}

impl Listener for UnixSocketListener {
    type Incoming = UnixStream;
    type Stream = UnixStream;

    async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }

    async fn admit(&self, incoming: UnixStream) -> Option<ClientConn<UnixStream>> {
        Some(ClientConn {
            stream: incoming,
            access: self.access,
            user: None,
            account: None,
            is_busy: Arc::default(),
            evicted: CancellationToken::new(),
        })
    }

    fn dup_socket(stream: &UnixStream) -> Option<UnixStream> {
        let fd = stream.as_fd().try_clone_to_owned().ok()?;
        UnixStream::from_std(fd.into()).ok()
    }
}
