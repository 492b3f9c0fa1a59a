//! Connections of clients from other machines: open until the client is refused.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use super::{ApiTls, HTTP_2};
use crate::CaError;
use crate::digest::der_digest;

/// A client that is refused has so long to read why.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Whose a connection is. Each request of `swarmctl` has it in its extensions.
#[derive(Debug, Clone)]
pub struct ClientInfo {
    /// Digest of the client's certificate.
    pub digest: String,
    pub remote: Option<SocketAddr>,
}

/// The connection of a client.
pub struct ClientConnection {
    pub(crate) stream: TlsStream<TcpStream>,
    digest: String,
    revoked: Pin<Box<dyn Future<Output = ()> + Send>>,
    is_closed: bool,
}

impl ClientConnection {
    /// Does the server's side of the handshake on `tcp`. Who is refused learns why.
    pub async fn accept(tls: &ApiTls, tcp: TcpStream) -> Result<Self, CaError> {
        let accepted = TlsAcceptor::from(tls.config.clone()).accept(tcp).into_fallible().await;
        let stream = match accepted {
            Ok(stream) => stream,
            Err((error, tcp)) => {
                close_gracefully(tcp).await;
                return Err(CaError::Handshake(error.to_string()));
            }
        };
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let digest = certificates.first().map(der_digest).unwrap_or_default();
        Ok(Self { stream, digest, revoked: Box::pin(pending()), is_closed: false })
    }

    /// Digest of the client's certificate; empty if it has shown none.
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// Whether the client speaks the protocol of `swarmctl`, and not that of Docker's API.
    pub fn is_grpc(&self) -> bool {
        self.stream.get_ref().1.alpn_protocol() == Some(HTTP_2)
    }

    /// Cuts the connection as soon as `refused` is ready.
    #[must_use]
    pub fn close_on(self, revoked: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { revoked: Box::pin(revoked), ..self }
    }

    /// The result of reading and writing after this side has cut the connection.
    pub(crate) fn poll_aborted(&mut self, cx: &mut Context<'_>) -> Option<io::Error> {
        self.is_closed = self.is_closed || self.revoked.as_mut().poll(cx).is_ready();
        let aborted = io::ErrorKind::ConnectionAborted;
        self.is_closed.then(|| io::Error::new(aborted, "the client is refused"))
    }
}

impl Connected for ClientConnection {
    type ConnectInfo = ClientInfo;

    fn connect_info(&self) -> ClientInfo {
        ClientInfo { digest: self.digest.clone(), remote: self.stream.get_ref().0.peer_addr().ok() }
    }
}

/// Closes a connection so that what was written last arrives: it would be lost if the client had sent more than was read.
pub async fn close_gracefully(mut tcp: TcpStream) {
    let mut buffer = [0; 4096];
    let drain = async {
        if tcp.shutdown().await.is_ok() {
            while matches!(tcp.read(&mut buffer).await, Ok(read) if read > 0) {}
        }
    };
    // A client that goes on sending is cut off.
    let _ = timeout(LINGER_TIMEOUT, drain).await;
}
