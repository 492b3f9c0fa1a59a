//! Relays datagrams. Each client gets a *session* with a separate socket to the target, which
//! receives the replies for that client.

use std::collections::HashMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddrV4, SocketAddrV6};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use nix::libc::in6_pktinfo;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn6, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::client_network;
use crate::RETRY_DELAY;
use crate::slots::{Slot, Slots};

/// Time without a datagram in either direction after which a session ends, as in Docker.
const SESSION_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum size of a datagram in bytes.
const MAX_DATAGRAM_SIZE: usize = 65_535;

/// The two ends of a client's datagrams. A reply must come from the address that the client used,
/// which may not be the one that the kernel would select.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Flow {
    client: SocketAddrV6,
    local_address: [u8; 16],
}

struct Session {
    backend: UdpSocket,
    slot: Slot,
}

/// Relays datagrams until the future is dropped, which ends all sessions.
pub(super) async fn serve(socket: std::net::UdpSocket, target: SocketAddrV4) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    let socket = Arc::new(UdpSocket::from_std(socket)?);

    let slots = Slots::new();
    let mut sessions: HashMap<Flow, Arc<Session>> = HashMap::new();
    let mut reply_tasks: JoinSet<Flow> = JoinSet::new();
    let mut buffer = vec![0; MAX_DATAGRAM_SIZE];

    loop {
        let received = tokio::select! {
            Some(ended) = reply_tasks.join_next() => {
                sessions.remove(&ended?);
                continue;
            }
            received = socket.async_io(Interest::READABLE, || receive(&socket, &mut buffer)) => received,
        };
        let (flow, length) = match received {
            Ok(Some(datagram)) => datagram,
            Ok(None) => continue,
            Err(error) => {
                tracing::warn!(%error, "failed to receive datagram on published port");
                sleep(RETRY_DELAY).await;
                continue;
            }
        };

        // A datagram that cannot be relayed is lost, like any other that meets congestion.
        let session = match sessions.get(&flow) {
            Some(session) => Arc::clone(session),
            None => {
                let Some(slot) = slots.acquire(client_network((*flow.client.ip()).into())) else {
                    continue;
                };
                let Ok(backend) = connect(target).await else { continue };
                let session = Arc::new(Session { backend, slot });
                reply_tasks.spawn(relay_replies(Arc::clone(&socket), flow, Arc::clone(&session)));
                sessions.insert(flow, Arc::clone(&session));
                session
            }
        };
        session.slot.touch();
        let _ = session.backend.send(&buffer[..length]).await;
    }
}

async fn connect(target: SocketAddrV4) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect(target).await?;
    Ok(socket)
}

/// Sends the target's replies to the client until the session is idle or evicted. Returns `flow`.
async fn relay_replies(socket: Arc<UdpSocket>, flow: Flow, session: Arc<Session>) -> Flow {
    while let Some(remaining) = SESSION_TIMEOUT.checked_sub(session.slot.idle_time()) {
        let readable = timeout(remaining, session.backend.readable());
        if session.slot.abort.run_until_cancelled(readable).await.is_none() {
            break;
        }

        // Allocate only when data is available, so that idle sessions hold no buffer.
        let mut reply = Vec::with_capacity(MAX_DATAGRAM_SIZE);
        if session.backend.try_recv_buf(&mut reply).is_ok() {
            session.slot.touch();
            let _ = send(&socket, flow, &reply);
        }
    }
    flow
}

/// Receives a datagram, and returns its flow and length if the kernel has reported the addresses.
fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Option<(Flow, usize)>> {
    let mut control = nix::cmsg_space!(in6_pktinfo);
    let mut parts = [IoSliceMut::new(buffer)];
    let message = recvmsg::<SockaddrIn6>(
        socket.as_raw_fd(),
        &mut parts,
        Some(&mut control),
        MsgFlags::empty(),
    )?;

    let Some(client) = message.address else { return Ok(None) };
    for item in message.cmsgs()? {
        if let ControlMessageOwned::Ipv6PacketInfo(info) = item {
            let flow = Flow { client: client.into(), local_address: info.ipi6_addr.s6_addr };
            return Ok(Some((flow, message.bytes)));
        }
    }
    Ok(None)
}

fn send(socket: &UdpSocket, flow: Flow, datagram: &[u8]) -> nix::Result<usize> {
    let source = nix::libc::in6_addr { s6_addr: flow.local_address };
    let info = in6_pktinfo { ipi6_addr: source, ipi6_ifindex: 0 };
    sendmsg(
        socket.as_raw_fd(),
        &[IoSlice::new(datagram)],
        &[ControlMessage::Ipv6PacketInfo(&info)],
        MsgFlags::empty(),
        Some(&SockaddrIn6::from(flow.client)),
    )
}
