//! Where clients come in: each entrance finds out who they are, and what they may do.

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

/// The response to a connection that exceeds its caller's connection limit.
pub const TOO_MANY_CONNECTIONS: &[u8] =
    b"HTTP/1.0 429 Too Many Requests\r\nContent-Type: application/json\r\n\r\n\
{\"message\":\"this client exceeded its budget: too many open connections\"}\n";

/// A client that was let in.
#[derive(Debug)]
pub struct ClientConn<S> {
    pub stream: S,
    pub access: Access,
    /// Who it is, if the managers know.
    pub user: Option<User>,
    /// The budget and thread pool of the connection; `None` serves it in place, without limits.
    pub account: Option<Account>,
    /// Whether the client is being answered now. An entrance with too many clients may cut off one that is not.
    pub is_busy: Arc<AtomicBool>,
    /// Cancelled when another client gets the place of this one, which may be being answered.
    pub evicted: CancellationToken,
}

/// A place where clients connect.
pub trait Listener: Send + Sync + 'static {
    /// A connection of which nothing is known yet.
    type Incoming: Send + 'static;
    /// The connection of a client that was let in.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Waits for the next connection.
    fn accept(&self) -> impl Future<Output = io::Result<Self::Incoming>> + Send;

    /// Finds out whose it is; `None` if that client is refused, or answered elsewhere. Others come in meanwhile.
    fn admit(
        &self,
        incoming: Self::Incoming,
    ) -> impl Future<Output = Option<ClientConn<Self::Stream>>> + Send;

    /// A second handle of the connection, where it tells a client that has hung up from one that only sends no more. Without
    /// it, whoever sends no more is taken to be gone.
    fn dup_socket(_: &Self::Stream) -> Option<UnixStream> {
        None
    }
}

/// A unix socket. The mode of its file says who may use it.
#[derive(Debug)]
pub struct Socket {
    pub listener: UnixListener,
    pub access: Access,
}

impl Listener for Socket {
    type Incoming = UnixStream;
    type Stream = UnixStream;

    async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }

    async fn admit(&self, incoming: UnixStream) -> Option<ClientConn<UnixStream>> {
        let (is_busy, evicted) = (Arc::default(), CancellationToken::new());
        let access = self.access;
        Some(ClientConn { stream: incoming, access, user: None, account: None, is_busy, evicted })
    }

    fn dup_socket(stream: &UnixStream) -> Option<UnixStream> {
        let fd = stream.as_fd().try_clone_to_owned().ok()?;
        UnixStream::from_std(fd.into()).ok()
    }
}
