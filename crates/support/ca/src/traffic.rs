//! The two kinds of connections between nodes, and how each notices that its peer is gone.
//!
//! An HTTP/2 ping waits behind all data that was sent before it. That is a good test for a
//! connection with small messages, but on a slow link a transfer delays its own ping by many
//! seconds. The kernel's timeouts do not have that problem, because they count from the last
//! acknowledgment. They cannot detect a process that hangs, so transfers still use patient pings.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// ALPN identifier of HTTP/2 (RFC 9113).
const HTTP_2: &[u8] = b"h2";
/// ALPN identifier of HTTP/2 on a [`Traffic::Transfer`] connection.
const HTTP_2_TRANSFER: &[u8] = b"swarm-transfer";

/// Time without an acknowledgment after which the kernel closes a connection.
#[cfg(target_os = "linux")]
const TCP_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle time before the first TCP keepalive probe, and the interval between probes.
const TCP_KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The kind of a connection. The client states it in the TLS handshake, so that the server can
/// select threads and timeouts before the first request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// Sessions, Raft messages and requests to managers, which must fail over within seconds.
    Control,
    /// Images, volumes and the streams of containers, which can fill the link.
    Transfer,
}

/// HTTP/2 ping settings that detect a dead peer.
#[derive(Debug, Clone, Copy)]
pub struct Keepalive {
    /// Idle time before a ping is sent.
    pub interval: Duration,
    /// Time to wait for its response.
    pub timeout: Duration,
}

impl Traffic {
    /// Returns the client's ping settings.
    pub(crate) fn client_keepalive(self) -> Keepalive {
        let (interval, timeout) = match self {
            Self::Control => (2, 3),
            Self::Transfer => (10, 60),
        };
        Keepalive { interval: Duration::from_secs(interval), timeout: Duration::from_secs(timeout) }
    }

    /// Returns the server's ping settings. It waits longer than the client, which can reconnect.
    pub fn server_keepalive(self) -> Keepalive {
        let client = self.client_keepalive();
        Keepalive { timeout: client.timeout + Duration::from_secs(1), ..client }
    }

    /// Returns the ALPN identifiers that a client offers.
    pub(crate) fn protocols(self) -> Vec<Vec<u8>> {
        match self {
            Self::Control => vec![HTTP_2.to_vec()],
            Self::Transfer => Self::all_protocols(),
        }
    }

    /// Returns the ALPN identifiers that a server accepts, in its order of preference.
    pub(crate) fn all_protocols() -> Vec<Vec<u8>> {
        vec![HTTP_2_TRANSFER.to_vec(), HTTP_2.to_vec()]
    }

    pub(crate) fn from_protocol(negotiated: Option<&[u8]>) -> Self {
        if negotiated == Some(HTTP_2_TRANSFER) { Self::Transfer } else { Self::Control }
    }
}

/// Prepares either end of a connection between nodes. Its reads and writes fail if the other host
/// acknowledges nothing for ten seconds, whether or not there is data to send.
pub fn configure_socket(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;

    let socket = SockRef::from(stream);
    let probes =
        TcpKeepalive::new().with_time(TCP_KEEPALIVE_IDLE).with_interval(TCP_KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&probes)?;
    // Nodes run only on Linux.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(TCP_TIMEOUT))?;
    Ok(())
}
