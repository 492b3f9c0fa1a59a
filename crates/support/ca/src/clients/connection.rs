//! TLS connections from remote API clients. A connection is closed when its client is revoked.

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

/// Time allowed for a rejected client to read the TLS alert.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Peer information of a connection, added to the extensions of every gRPC request.
#[derive(Debug, Clone)]
pub struct ClientInfo {
    /// Digest of the client certificate.
    pub cert_digest: String,
    pub remote_addr: Option<SocketAddr>,
}

/// An accepted TLS connection from an API client.
pub struct ClientConnection {
    pub(crate) stream: TlsStream<TcpStream>,
    cert_digest: String,
    revoked: Pin<Box<dyn Future<Output = ()> + Send>>,
    is_closed: bool,
}

impl ClientConnection {
    /// Performs the server side of the TLS handshake. A rejected client receives an alert with the
    /// reason.
    pub async fn accept(tls: &ApiTls, tcp: TcpStream) -> Result<Self, CaError> {
        let accepted = TlsAcceptor::from(tls.config.clone()).accept(tcp).into_fallible().await;
        let stream = match accepted {
            Ok(stream) => stream,
            Err((error, tcp)) => {
                close_gracefully(tcp).await;
                return Err(CaError::Handshake(error.to_string()));
            }
        };

        let (_, session) = stream.get_ref();
        let certificates = session.peer_certificates().unwrap_or_default();
        let cert_digest = certificates.first().map(der_digest).unwrap_or_default();
        Ok(Self { stream, cert_digest, revoked: Box::pin(pending()), is_closed: false })
    }

    /// Returns the digest of the client certificate, or an empty string if none was presented.
    pub fn cert_digest(&self) -> &str {
        &self.cert_digest
    }

    /// Returns whether the client negotiated HTTP/2, which `swarmctl` uses for gRPC. Docker API
    /// clients use HTTP/1.1.
    pub fn is_grpc(&self) -> bool {
        let (_, session) = self.stream.get_ref();
        session.alpn_protocol() == Some(HTTP_2)
    }

    /// Aborts the connection when `revoked` completes.
    #[must_use]
    pub fn close_on(self, revoked: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { revoked: Box::pin(revoked), ..self }
    }

    /// Returns the error for reads and writes if the connection has been aborted locally.
    pub(crate) fn poll_aborted(&mut self, cx: &mut Context<'_>) -> Option<io::Error> {
        // A future must not be polled again after it has completed, so remember the result.
        if !self.is_closed && self.revoked.as_mut().poll(cx).is_pending() {
            return None;
        }

        self.is_closed = true;
        Some(io::Error::new(io::ErrorKind::ConnectionAborted, "client access was revoked"))
    }
}

impl Connected for ClientConnection {
    type ConnectInfo = ClientInfo;

    fn connect_info(&self) -> ClientInfo {
        let (tcp, _) = self.stream.get_ref();
        ClientInfo { cert_digest: self.cert_digest.clone(), remote_addr: tcp.peer_addr().ok() }
    }
}

/// Shuts down the write half and drains the input. Closing a socket with unread input would discard
/// the last data written.
pub async fn close_gracefully(mut tcp: TcpStream) {
    let mut buffer = [0; 4096];
    let drain = async {
        if tcp.shutdown().await.is_ok() {
            while matches!(tcp.read(&mut buffer).await, Ok(count) if count > 0) {}
        }
    };

    // Disconnect a client that keeps sending.
    let _ = timeout(LINGER_TIMEOUT, drain).await;
}
