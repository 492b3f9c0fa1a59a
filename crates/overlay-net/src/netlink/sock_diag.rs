//! Lists the TCP and UDP sockets in the calling thread's namespace using sock_diag(7). Reading `/proc/net` is slower (up
//! to 100 times for listening sockets) because it iterates over every connection on the machine.

use std::net::{IpAddr, SocketAddr};

use netlink_packet_core::NLM_F_DUMP;
use nix::sys::socket::SockProtocol;

use crate::error::{Context, Result};
use crate::netlink::message::{Buffer, Socket};

// Constants missing from the `libc` crate (linux/sock_diag.h, net/tcp_states.h).
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_SYN_SENT: u8 = 2;
const TCP_SYN_RECV: u8 = 3;
const TCP_CLOSE: u8 = 7;
const TCP_CLOSE_WAIT: u8 = 8;
const TCP_LISTEN: u8 = 10;

const IPV4: u8 = libc::AF_INET as u8;
const IPV6: u8 = libc::AF_INET6 as u8;
/// An empty `struct inet_diag_sockid`, which matches all sockets.
const ANY_SOCKET: [u8; 48] = [0; 48];
// Offsets in `struct inet_diag_msg`.
const LOCAL_ADDRESS_RANGE: std::ops::Range<usize> = 8..24;
const RECV_QUEUE_OFFSET: usize = 56;
const SEND_QUEUE_OFFSET: usize = 60;

/// TCP socket state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TcpState {
    /// A SYN was sent and the peer has not responded yet.
    SynSent,
    /// A SYN-ACK was sent and the client has not acknowledged it yet.
    SynReceived,
    /// The peer has closed its side of the connection.
    CloseWait,
    /// The socket is listening for connections.
    Listen,
    /// Any other state.
    Other,
}

/// A TCP socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpSocket {
    /// Local address.
    pub local: SocketAddr,
    pub state: TcpState,
    /// Bytes that the application has not read yet, including one for a received FIN. Has a different meaning for
    /// listening sockets.
    pub unread_bytes: u32,
    /// Bytes that the peer has not acknowledged yet. Has a different meaning for listening sockets.
    pub unacked_bytes: u32,
}

/// Lists the listening TCP sockets.
pub fn listening_tcp() -> Result<Vec<TcpSocket>> {
    list(libc::IPPROTO_TCP, 1 << TCP_LISTEN)
}

/// Lists the TCP sockets in any state other than listening.
pub fn connected_tcp() -> Result<Vec<TcpSocket>> {
    list(libc::IPPROTO_TCP, !(1 << TCP_LISTEN))
}

/// Returns the local addresses of unconnected UDP sockets.
pub fn bound_udp() -> Result<Vec<SocketAddr>> {
    // The kernel reports UDP sockets with TCP states. Unconnected sockets are in `TCP_CLOSE`.
    let sockets = list(libc::IPPROTO_UDP, 1 << TCP_CLOSE)?;
    Ok(sockets.into_iter().map(|socket| socket.local).collect())
}

/// Lists the sockets of `protocol` that match the `states` bitmask.
fn list(protocol: libc::c_int, states: u32) -> Result<Vec<TcpSocket>> {
    let mut sockets = Vec::new();
    let mut query = || {
        let socket = Socket::open_in_current_ns(SockProtocol::NetlinkSockDiag)?;
        for family in [IPV4, IPV6] {
            let mut request = Buffer::default();
            request.netlink_message(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, 1, |message| {
                message.raw(&[family, protocol as u8, 0, 0]);
                message.raw(&states.to_ne_bytes());
                message.raw(&ANY_SOCKET);
            });
            socket.send(&request)?;
            socket.receive(1, |body| sockets.extend(parse_socket(body)))?;
        }
        std::io::Result::Ok(())
    };
    query().context(|| "list sockets".to_owned())?;
    Ok(sockets)
}

/// Parses a `struct inet_diag_msg`.
fn parse_socket(body: &[u8]) -> Option<TcpSocket> {
    let [family, state, _, _, high, low] = *body.first_chunk()?;
    let address = body.get(LOCAL_ADDRESS_RANGE)?;
    let address = match family {
        IPV4 => IpAddr::from(*address.first_chunk::<4>()?),
        _ => IpAddr::from(*address.first_chunk::<16>()?).to_canonical(),
    };
    let read_u32 = |offset| Some(u32::from_ne_bytes(*body.get(offset..)?.first_chunk()?));
    Some(TcpSocket {
        local: SocketAddr::new(address, u16::from_be_bytes([high, low])),
        state: match state {
            TCP_SYN_SENT => TcpState::SynSent,
            TCP_SYN_RECV => TcpState::SynReceived,
            TCP_CLOSE_WAIT => TcpState::CloseWait,
            TCP_LISTEN => TcpState::Listen,
            _ => TcpState::Other,
        },
        unread_bytes: read_u32(RECV_QUEUE_OFFSET)?,
        unacked_bytes: read_u32(SEND_QUEUE_OFFSET)?,
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream, UdpSocket};
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn udp_socket_is_listed_until_connected() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let local = socket.local_addr().unwrap();
        assert!(bound_udp().unwrap().contains(&local));
        socket.connect(local).unwrap();
        assert!(!bound_udp().unwrap().contains(&local));
    }

    /// Covers both address families and tolerates unrelated sockets in the namespace.
    #[test]
    fn reports_listeners_and_unread_bytes() {
        let ipv4 = TcpListener::bind("127.0.0.1:0").unwrap();
        let listeners = [Some(ipv4), TcpListener::bind("[::]:0").ok()];
        for listener in listeners.into_iter().flatten() {
            let local = listener.local_addr().unwrap();
            let entry = listening_tcp().unwrap().into_iter().find(|socket| socket.local == local);
            assert_eq!(entry.map(|socket| socket.state), Some(TcpState::Listen), "{local}");
            let mut client = TcpStream::connect(("127.0.0.1", local.port())).unwrap();
            let _server = listener.accept().unwrap();
            client.write_all(b"seven b").unwrap();
            drop(client);
            let start = Instant::now();
            let unread = loop {
                let has_port = |socket: &&TcpSocket| socket.local.port() == local.port();
                let sockets = connected_tcp().unwrap();
                match sockets
                    .iter()
                    .filter(has_port)
                    .find(|socket| socket.state == TcpState::CloseWait)
                {
                    Some(socket) => break socket.unread_bytes,
                    None => assert!(start.elapsed() < Duration::from_secs(20), "{sockets:?}"),
                }
            };
            assert!(unread >= 7, "{unread}");
        }
    }
}
