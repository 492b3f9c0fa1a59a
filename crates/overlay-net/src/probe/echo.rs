//! Echo server for probe packets that peers send to this node's address in a network.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::ECHO_PORT;
use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;

/// Handle to the echo task. Dropping it stops the task.
#[derive(Debug)]
pub(crate) struct EchoServer {
    pub address: Ipv4Addr,
    peers: Arc<Mutex<BTreeSet<IpAddr>>>,
    _cancel_guard: DropGuard,
}

impl EchoServer {
    /// Starts an echo server on `address` in `ns`.
    pub async fn open(ns: &NetNs, address: Ipv4Addr) -> Result<Self> {
        let bind = move || {
            let socket = std::net::UdpSocket::bind((address, ECHO_PORT))?;
            socket.set_nonblocking(true)?;
            std::io::Result::Ok(socket)
        };
        let socket = ns.run(bind).await?.and_then(UdpSocket::from_std);
        let socket = socket.context(|| format!("bind probe echo socket on {address}"))?;

        let peers = Arc::<Mutex<BTreeSet<_>>>::default();
        let cancel = CancellationToken::new();
        let work = cancel.clone().run_until_cancelled_owned(serve(socket, peers.clone()));
        tokio::spawn(work);
        Ok(Self { address, peers, _cancel_guard: cancel.drop_guard() })
    }

    /// Sets the peers that receive responses.
    pub fn set_peers(&self, peers: impl Iterator<Item = Ipv4Addr>) {
        *self.peers.lock() = peers.map(IpAddr::V4).collect();
    }
}

async fn serve(socket: UdpSocket, peers: Arc<Mutex<BTreeSet<IpAddr>>>) {
    let mut packet = vec![0; usize::from(u16::MAX)];
    while let Ok((length, from)) = socket.recv_from(&mut packet).await {
        let is_peer = peers.lock().contains(&from.ip());
        if is_peer {
            // The peer retransmits if the response is lost.
            let _ = socket.send_to(&packet[..length], from).await;
        }
    }
}
