//! Receive path: decrypts packets from peers, validates their source addresses, coalesces them and writes them to TAP devices.

use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;

use super::tap::SMALL_FRAME_SIZE;
use super::{Config, Process};
use crate::counters::DropReason;
use crate::frame::coalesce::Coalescer;
use crate::frame::virtio_net::Header;
use crate::frame::vxlan::{self, Endpoints, InnerFrame};
use crate::mesh::{Decrypted, Incoming, OVERHEAD, Peer, Tunnel, TunnelGuard};
use crate::udp;

/// Maximum number of bytes received per call.
const MAX_BATCH_SIZE: usize = 65_536;
/// WireGuard message type for transport data.
const MESSAGE_DATA: [u8; 4] = [4, 0, 0, 0];

/// Buffers that are reused across calls.
#[derive(Default)]
pub(super) struct Buffers {
    received: Vec<u8>,
    /// Decrypted packets of the current batch.
    decrypted: Vec<u8>,
    /// Ranges of the packets in `decrypted`.
    packets: Vec<Range<usize>>,
}

pub(super) struct Receiver<'a> {
    process: &'a Process,
    socket: &'a UdpSocket,
    buffers: &'a mut Buffers,
}

impl<'a> Receiver<'a> {
    pub fn new(process: &'a Process, socket: &'a UdpSocket, buffers: &'a mut Buffers) -> Self {
        Self { process, socket, buffers }
    }

    /// Receives up to `max_batches` batches. Stops after a batch larger than [`SMALL_FRAME_SIZE`], so that other sources
    /// get a turn.
    pub fn receive_batches(&mut self, max_batches: usize) {
        let mut buffer = std::mem::take(&mut self.buffers.received);
        buffer.resize(MAX_BATCH_SIZE, 0);
        for _ in 0..max_batches {
            match udp::receive(self.socket, &mut buffer) {
                Ok(Some(received)) => {
                    self.handle_batch(
                        &buffer[..received.length],
                        received.datagram_size,
                        received.from,
                    );
                    if received.length > SMALL_FRAME_SIZE {
                        break;
                    }
                }
                Ok(None) => break,
                Err(error) => tracing::warn!(%error, "failed to receive packets from peers"),
            }
        }
        self.buffers.received = buffer;
    }

    /// Processes a batch of datagrams of `datagram_size` bytes each.
    fn handle_batch(&mut self, bytes: &[u8], datagram_size: usize, from: SocketAddr) {
        let config = self.process.config();
        let mut datagrams = bytes.chunks(datagram_size).peekable();
        while let Some(first) = datagrams.next() {
            let (peer, tunnel) = match config.mesh.classify(first, from) {
                Incoming::Tunnel(peer, tunnel) => (peer, tunnel),
                Incoming::Cookie(cookie) => {
                    udp::send(self.socket, from, &cookie, cookie.len());
                    continue;
                }
                Incoming::Unknown => {
                    self.process.drops.increment(DropReason::Unauthenticated);
                    continue;
                }
            };
            let rest = std::iter::from_fn(|| datagrams.next_if(|d| is_data_for_tunnel(d, &tunnel)));
            self.decrypt(&peer, &tunnel, std::iter::once(first).chain(rest), from);
            self.deliver(&config, &peer);
        }
    }

    /// Decrypts one tunnel's datagrams into the buffers.
    fn decrypt<'d>(
        &mut self,
        peer: &Peer,
        tunnel: &Tunnel,
        datagrams: impl Iterator<Item = &'d [u8]>,
        from: SocketAddr,
    ) {
        self.buffers.packets.clear();
        let (mut session, mut start, mut is_authentic) = (tunnel.lock(), 0, false);
        let was_ready = tunnel.is_ready();
        for datagram in datagrams {
            let needed = start + datagram.len() + OVERHEAD;
            if self.buffers.decrypted.len() < needed {
                self.buffers.decrypted.resize(needed + MAX_BATCH_SIZE, 0);
            }
            match session.decrypt(from.ip(), datagram, &mut self.buffers.decrypted[start..]) {
                Decrypted::Packet(packet) => {
                    let end = start + packet.len();
                    self.buffers.packets.push(start..end);
                    start = end;
                }
                Decrypted::Empty => {}
                Decrypted::Reply(bytes) => {
                    udp::send(self.socket, from, bytes, bytes.len());
                }
                Decrypted::Rejected => {
                    self.process.drops.increment(DropReason::Unauthenticated);
                    continue;
                }
            }
            is_authentic = true;
        }
        if !was_ready && tunnel.is_ready() {
            self.send_queued(&mut session, from);
        }
        drop(session);
        if is_authentic && peer.endpoint() != from {
            tracing::info!(peer = peer.id, %from, "peer endpoint changed");
            peer.set_endpoint(from);
        }
    }

    /// Sends the packets that were queued while there was no session.
    fn send_queued(&self, session: &mut TunnelGuard<'_>, to: SocketAddr) {
        let mut out = vec![0; MAX_BATCH_SIZE + OVERHEAD];
        while let Some(bytes) = session.next_queued(&mut out) {
            udp::send(self.socket, to, bytes, bytes.len());
        }
    }

    /// Writes the decrypted packets to their networks' TAP devices.
    fn deliver(&self, config: &Config, peer: &Peer) {
        let (process, Buffers { decrypted, packets, .. }) = (self.process, &*self.buffers);
        let Some(destination) = config.mesh.address else { return };
        let endpoints =
            Endpoints { source: peer.address, destination, port: config.mesh.vxlan_port };
        let decapsulate = |packet: &Range<usize>| {
            let inner = vxlan::decapsulate(&endpoints, &decrypted[packet.clone()]);
            if inner.is_none() {
                process.drops.increment(DropReason::Spoofed);
            }
            inner
        };
        let (mut inner_frames, mut total_bytes) =
            (packets.iter().filter_map(decapsulate).peekable(), 0);
        while let Some(first) = inner_frames.next() {
            let vni = first.vni;
            let rest = std::iter::from_fn(|| inner_frames.next_if(|next| next.vni == vni));
            let frames =
                std::iter::once(first).chain(rest).inspect(|item| total_bytes += item.frame.len());
            let (Some(network), Some(tap)) = (config.networks.get(&vni), process.tap(vni)) else {
                frames.for_each(|_| process.drops.increment(DropReason::UnknownNetwork));
                continue;
            };
            let mut filter = network.source_filter(&peer.id);
            let mut coalescer = Coalescer::default();
            let mut write = |header: &Header, frame: &[&[u8]]| {
                if !tap.write(header, frame) {
                    process.drops.increment(DropReason::WriteError);
                }
            };
            for InnerFrame { frame, partial_checksum, .. } in frames {
                if filter.allows(frame) {
                    coalescer.push((frame, partial_checksum), &mut write);
                } else {
                    process.drops.increment(DropReason::Spoofed);
                }
            }
            coalescer.flush(&mut write);
        }
        peer.received().add(packets.len(), total_bytes);
    }
}

/// Returns whether `datagram` is a transport data message for `tunnel`.
fn is_data_for_tunnel(datagram: &[u8], tunnel: &Tunnel) -> bool {
    let index = datagram.get(4..8).and_then(|b| b.try_into().ok()).map(u32::from_le_bytes);
    datagram.starts_with(&MESSAGE_DATA) && index.map(|index| index >> 8) == Some(tunnel.index)
}
