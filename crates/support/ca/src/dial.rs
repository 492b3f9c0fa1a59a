//! Opens TLS connections to other nodes: directly if possible, and otherwise through a
//! [`Fallback`].
//!
//! A path counts as working only once the handshake has verified the node's name. A private address
//! may belong to another host at this site, or to this node.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::configure_socket;

/// Timeout for a direct connection. Longer than a handshake on a slow link, and shorter than an
/// election.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a fallback connection, which takes three handshakes.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(8);
/// Time that a direct TCP connection may take before the fallback starts too, as in RFC 8305. A
/// router or a firewall usually drops the attempt without an error.
const HEAD_START: Duration = Duration::from_millis(250);

/// A byte stream that carries a TLS session between two nodes.
pub trait Transport: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static> Transport for T {}

/// An attempt to open a stream to a node. It does nothing until it is polled.
pub type Attempt = Pin<Box<dyn Future<Output = io::Result<Box<dyn Transport>>> + Send>>;

/// Another way to reach nodes whose address does not lead to them. It need not be trustworthy,
/// because the stream carries the same TLS session as a direct connection.
pub trait Fallback: Send + Sync {
    /// Returns an attempt to reach the node, or `None` if only a direct connection can.
    fn attempt(&self, node_id: &str) -> Option<Attempt>;
}

type Stream = TlsStream<Box<dyn Transport>>;

/// Connects to the server whose certificate has `name`. If both paths fail, the error has the kind
/// of the direct path's error and the messages of both.
pub(crate) async fn connect(
    addr: &str,
    name: ServerName<'static>,
    config: ClientConfig,
    fallback: Option<Attempt>,
) -> io::Result<Stream> {
    let handshake = Handshake { connector: TlsConnector::from(Arc::new(config)), name };

    let mut tcp = pin!(connect_tcp(addr));
    let Some(fallback) = fallback else { return handshake.run(tcp, CONNECT_TIMEOUT).await };
    let mut indirect = pin!(handshake.run(fallback, FALLBACK_TIMEOUT));

    // The address has responded. A slow handshake does not start the fallback, which would only add
    // to the load that is its likely cause.
    if let Ok(connected) = timeout(HEAD_START, tcp.as_mut()).await {
        return match handshake.run(std::future::ready(connected), CONNECT_TIMEOUT).await {
            Ok(stream) => Ok(stream),
            Err(direct) => indirect.await.map_err(|indirect| combine(&direct, &indirect)),
        };
    }

    let mut direct = pin!(handshake.run(tcp, CONNECT_TIMEOUT));
    tokio::select! {
        result = &mut direct => match result {
            Ok(stream) => Ok(stream),
            Err(direct) => indirect.await.map_err(|indirect| combine(&direct, &indirect)),
        },
        result = &mut indirect => match result {
            Ok(stream) => Ok(stream),
            Err(indirect) => direct.await.map_err(|direct| combine(&direct, &indirect)),
        },
    }
}

async fn connect_tcp(addr: &str) -> io::Result<Box<dyn Transport>> {
    let tcp = TcpStream::connect(addr).await?;
    configure_socket(&tcp)?;
    Ok(Box::new(tcp))
}

fn combine(direct: &io::Error, indirect: &io::Error) -> io::Error {
    io::Error::new(direct.kind(), format!("{direct}; reverse connection: {indirect}"))
}

/// The client side of a TLS handshake.
struct Handshake {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl Handshake {
    /// Opens the transport and performs the handshake on it, both within `limit`.
    async fn run(
        &self,
        transport: impl Future<Output = io::Result<Box<dyn Transport>>>,
        limit: Duration,
    ) -> io::Result<Stream> {
        let connecting = async {
            let transport = transport.await?;
            self.connector.connect(self.name.clone(), transport).await
        };

        match timeout(limit, connecting).await {
            Ok(result) => result,
            Err(_) => {
                let message = format!("connection timed out after {limit:?}");
                Err(io::Error::new(io::ErrorKind::TimedOut, message))
            }
        }
    }
}
