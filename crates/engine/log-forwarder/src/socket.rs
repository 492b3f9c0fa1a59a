//! Stream and datagram connections to log receivers.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use rustls::pki_types::ServerName;
use swarm_spec::log_driver::destination::Address;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, UnixStream, lookup_host};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use crate::error::DeliveryError;
use crate::protocol::Payload;
use crate::tls;

/// Paths of the host's syslog socket.
const SYSLOG_SOCKETS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];
/// Time to wait for the receiver to close its side of a stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time to wait for an ICMP error after the last datagram.
const ICMP_TIMEOUT: Duration = Duration::from_millis(200);
/// Minimum time between two lookups of the name of a UDP receiver.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum time for which such a lookup delays the logs.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of an acknowledgment in bytes.
const MAX_ACKNOWLEDGMENT_SIZE: usize = 1024;

/// A byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A connection to a receiver.
pub enum Socket {
    Stream(Box<dyn Stream>),
    Udp(UdpReceiver),
    Unixgram(UnixDatagram),
}

impl Socket {
    pub async fn connect(address: &Address) -> Result<Self, DeliveryError> {
        Ok(match address {
            Address::Udp(host, port) => Self::Udp(UdpReceiver::connect(host, *port).await?),
            Address::Tcp(host, port) => Self::Stream(Box::new(connect_tcp(host, *port).await?)),
            Address::Tls(host, port, settings) => {
                let stream = connect_tcp(host, *port).await?;
                let settings = settings.clone();
                let tls = spawn_blocking(move || tls::load(&settings)).await??;
                let config = tls.client_config().await?;
                let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
                let connector = TlsConnector::from(Arc::new(config));
                Self::Stream(Box::new(connector.connect(name, stream).await?))
            }
            Address::Unix(path) => Self::Stream(Box::new(UnixStream::connect(path).await?)),
            Address::Unixgram(path) => Self::Unixgram(connect_unixgram(path)?),
            Address::LocalSyslog => Self::connect_local_syslog().await?,
        })
    }

    async fn connect_local_syslog() -> io::Result<Self> {
        for path in SYSLOG_SOCKETS.map(Path::new) {
            if let Ok(socket) = connect_unixgram(path) {
                return Ok(Self::Unixgram(socket));
            }
            if let Ok(stream) = UnixStream::connect(path).await {
                return Ok(Self::Stream(Box::new(stream)));
            }
        }
        Err(io::Error::other("no syslog daemon is listening on /dev/log"))
    }

    /// Sends a batch, and waits for its acknowledgment if it requests one.
    pub async fn send(&mut self, payload: &Payload) -> Result<(), DeliveryError> {
        // A write to a connection that the receiver has closed succeeds, but the data is lost.
        if let Some(error) = self.failure().now_or_never() {
            return Err(error);
        }

        match self {
            Self::Stream(stream) => {
                stream.write_all(&payload.data).await?;
                stream.flush().await?;
                if let Some(expected) = &payload.acknowledgment {
                    read_acknowledgment(stream, expected.as_bytes()).await?;
                }
            }
            Self::Udp(receiver) => {
                receiver.follow_name().await;
                for message in payload.messages() {
                    receiver.socket.send(message).await?;
                }
            }
            Self::Unixgram(socket) => {
                for message in payload.messages() {
                    socket.send(message).await?;
                }
            }
        }
        Ok(())
    }

    /// Waits until the connection is closed or fails.
    pub async fn failure(&mut self) -> DeliveryError {
        match self {
            Self::Stream(stream) => loop {
                match stream.read(&mut [0; 256]).await {
                    Ok(0) => return DeliveryError::Closed,
                    Ok(_) => {}
                    // Many TLS servers close the connection without an alert.
                    Err(e) if e.kind() == ErrorKind::UnexpectedEof => return DeliveryError::Closed,
                    Err(error) => return error.into(),
                }
            },
            Self::Udp(UdpReceiver { socket, .. }) => {
                // An ICMP error becomes the socket's pending error. Without one, keep waiting.
                let take_error =
                    || socket.take_error()?.ok_or_else(|| ErrorKind::WouldBlock.into());
                let (Ok(error) | Err(error)) = socket.async_io(Interest::ERROR, take_error).await;
                error.into()
            }
            Self::Unixgram(_) => std::future::pending().await,
        }
    }

    /// Closes the connection. Fails if the receiver is known not to have read everything.
    pub async fn close(&mut self) -> Result<(), DeliveryError> {
        let wait = match self {
            Self::Stream(stream) => {
                timeout(CLOSE_TIMEOUT, stream.shutdown()).await??;
                CLOSE_TIMEOUT
            }
            Self::Udp(_) => ICMP_TIMEOUT,
            Self::Unixgram(_) => return Ok(()),
        };

        match timeout(wait, self.failure()).await {
            Ok(DeliveryError::Closed) | Err(_) => Ok(()),
            Ok(error) => Err(error),
        }
    }
}

async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true).map(|()| stream)
}

/// A UDP socket that follows the name of its receiver. Nothing else would show that the receiver has
/// moved, because the old address need not answer.
pub struct UdpReceiver {
    socket: UdpSocket,
    host: String,
    port: u16,
    resolved_at: Instant,
}

impl UdpReceiver {
    async fn connect(host: &str, port: u16) -> io::Result<Self> {
        let socket = connect_udp(lookup_host((host, port)).await?.collect()).await?;
        Ok(Self { socket, host: host.to_owned(), port, resolved_at: Instant::now() })
    }

    /// Moves to another address if the name no longer has the current one. If the lookup fails, the
    /// current address is the best guess.
    async fn follow_name(&mut self) {
        if self.resolved_at.elapsed() < RESOLVE_INTERVAL {
            return;
        }
        self.resolved_at = Instant::now();

        let lookup = lookup_host((self.host.clone(), self.port));
        let Ok(Ok(addresses)) = timeout(RESOLVE_TIMEOUT, lookup).await else { return };
        let addresses: Vec<SocketAddr> = addresses.collect();

        let is_current = self.socket.peer_addr().is_ok_and(|peer| addresses.contains(&peer));
        if !is_current && let Ok(socket) = connect_udp(addresses).await {
            self.socket = socket;
        }
    }
}

async fn connect_udp(addresses: Vec<SocketAddr>) -> io::Result<UdpSocket> {
    // Prefer IPv4, as Docker does. Connecting does not show which address has a listener.
    let address = addresses.into_iter().min_by_key(SocketAddr::is_ipv6);
    let address = address.ok_or(ErrorKind::AddrNotAvailable)?;

    let local: IpAddr =
        if address.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((local, 0)).await?;
    socket.connect(address).await.map(|()| socket)
}

fn connect_unixgram(path: &Path) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(path).map(|()| socket)
}

async fn read_acknowledgment(stream: &mut Box<dyn Stream>, expected: &[u8]) -> io::Result<()> {
    let mut response = Vec::new();
    while !response.windows(expected.len()).any(|window| window == expected) {
        if response.len() > MAX_ACKNOWLEDGMENT_SIZE || stream.read_buf(&mut response).await? == 0 {
            return Err(io::Error::other("the receiver did not acknowledge the logs"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn udp_socket_follows_the_name_of_its_receiver() {
        let mut receiver = UdpReceiver::connect("127.0.0.2", 12201).await.unwrap();
        let peer = |receiver: &UdpReceiver| receiver.socket.peer_addr().unwrap().to_string();

        // The name now has another address.
        receiver.host = "127.0.0.3".to_owned();
        receiver.resolved_at -= RESOLVE_INTERVAL;
        assert_eq!(peer(&receiver), "127.0.0.2:12201");

        receiver.follow_name().await;
        assert_eq!(peer(&receiver), "127.0.0.3:12201");
    }
}
