//! Accepted TLS connections for tonic. Every request carries the caller of its connection. If the
//! caller is revoked, reads and writes on the open connection fail with `ConnectionAborted`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use crate::clients::ClientConnection;
use crate::open_connections::OpenConnection;
use crate::{CaError, Caller, Credentials, Traffic, Transport, identify_caller};

/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A TLS connection with an identified caller.
pub struct Connection {
    stream: TlsStream<Box<dyn Transport>>,
    caller: Caller,
    registration: OpenConnection,
}

impl Connection {
    /// Performs the server side of the TLS handshake on `transport`.
    pub async fn accept(
        credentials: &Credentials,
        transport: impl Transport,
    ) -> Result<Self, CaError> {
        let transport: Box<dyn Transport> = Box::new(transport);
        let acceptor = TlsAcceptor::from(credentials.server_tls()?);
        let stream = match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(transport)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(CaError::Handshake(error.to_string())),
            Err(_) => return Err(CaError::Handshake("timed out".into())),
        };

        let (_, session) = stream.get_ref();
        let certificates = session.peer_certificates();
        let caller = identify_caller(certificates, &credentials.identity().cluster_id)?;

        // The chain is verified again if the trusted root CAs change while the connection is open.
        let chain = certificates
            .unwrap_or_default()
            .iter()
            .map(|certificate| certificate.clone().into_owned())
            .collect();
        let registration = credentials.open_connections().register(caller.clone(), chain);
        Ok(Self { stream, caller, registration })
    }

    /// Returns the kind of traffic that the client has announced.
    pub fn traffic(&self) -> Traffic {
        let (_, session) = self.stream.get_ref();
        Traffic::from_protocol(session.alpn_protocol())
    }

    /// Returns the error for reads and writes if the connection has been aborted locally.
    fn poll_aborted(&mut self, cx: &mut Context<'_>) -> Option<io::Error> {
        if self.registration.poll_closed(cx).is_pending() {
            return None;
        }
        Some(io::Error::new(io::ErrorKind::ConnectionAborted, "caller access was revoked"))
    }
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

/// Implements `AsyncRead` and `AsyncWrite` through the stream in `$field`. Reads and writes first
/// call the method `$poll_aborted`, and fail with its error if it returns one.
macro_rules! delegate_io {
    ($type:ident, $field:tt $(, $poll_aborted:ident)?) => {
        impl AsyncRead for $type {
            fn poll_read(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &mut ReadBuf<'_>,
            ) -> Poll<io::Result<()>> {
                $(if let Some(error) = self.$poll_aborted(cx) {
                    return Poll::Ready(Err(error));
                })?
                Pin::new(&mut self.$field).poll_read(cx, buf)
            }
        }

        impl AsyncWrite for $type {
            fn poll_write(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &[u8],
            ) -> Poll<io::Result<usize>> {
                $(if let Some(error) = self.$poll_aborted(cx) {
                    return Poll::Ready(Err(error));
                })?
                Pin::new(&mut self.$field).poll_write(cx, buf)
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.$field).poll_flush(cx)
            }

            fn poll_shutdown(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                Pin::new(&mut self.$field).poll_shutdown(cx)
            }
        }
    };
}

delegate_io!(Connection, stream, poll_aborted);
delegate_io!(ClientConnection, stream, poll_aborted);
