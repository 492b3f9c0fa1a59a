//! Receive path: decrypts packets from peers, validates their source addresses, coalesces them and
//! writes them to TAP devices.

use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;

use super::tap::SMALL_FRAME_SIZE;
use super::{Config, Process};
use crate::counters::DropReason;
use crate::frame::coalesce::Coalescer;
use crate::frame::ethernet::read_bytes;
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

    /// Receives up to `max_batches` batches. Stops after a batch larger than [`SMALL_FRAME_SIZE`],
    /// so that other sources get a turn.
    pub fn receive_batches(&mut self, max_batches: usize) {
        let mut buffer = std::mem::take(&mut self.buffers.received);
        buffer.resize(MAX_BATCH_SIZE, 0);

        for _ in 0..max_batches {
            match udp::receive(self.socket, &mut buffer) {
                Ok(Some(received)) => {
                    let bytes = &buffer[..received.length];
                    self.handle_batch(bytes, received.datagram_size, received.from);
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

            // Decrypt the following datagrams of the same tunnel under one lock.
            let rest =
                std::iter::from_fn(|| datagrams.next_if(|next| is_data_for_tunnel(next, &tunnel)));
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
        let mut session = tunnel.lock();
        let was_ready = tunnel.is_ready();

        let mut start = 0;
        let mut is_authentic = false;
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

        // Follow a peer whose address changes, such as one behind NAT. A datagram that failed
        // authentication must not redirect the peer's traffic.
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
        let Some(destination) = config.mesh.address else { return };
        let endpoints =
            Endpoints { source: peer.address, destination, port: config.mesh.vxlan_port };
        let packets = &self.buffers.packets;
        let mut frames = packets
            .iter()
            .filter_map(|packet| self.decapsulate(&endpoints, packet.clone()))
            .peekable();

        let mut total_bytes = 0;
        while let Some(vni) = frames.peek().map(|frame| frame.vni) {
            let same_network = std::iter::from_fn(|| frames.next_if(|frame| frame.vni == vni));
            total_bytes += self.deliver_to_network(config, peer, vni, same_network);
        }
        peer.received().add(packets.len(), total_bytes);
    }

    /// Returns the frame in a decrypted packet. Any packet other than VXLAN between `endpoints`
    /// counts as spoofed.
    fn decapsulate(&self, endpoints: &Endpoints, packet: Range<usize>) -> Option<InnerFrame<'_>> {
        let inner = vxlan::decapsulate(endpoints, &self.buffers.decrypted[packet]);
        if inner.is_none() {
            self.process.drops.increment(DropReason::Spoofed);
        }
        inner
    }

    /// Filters, coalesces and writes the frames of one network. Returns their total size in bytes,
    /// including the dropped frames.
    fn deliver_to_network<'f>(
        &self,
        config: &Config,
        peer: &Peer,
        vni: u32,
        frames: impl Iterator<Item = InnerFrame<'f>>,
    ) -> usize {
        let drops = &self.process.drops;
        let mut total_bytes = 0;

        let (Some(network), Some(tap)) = (config.networks.get(&vni), self.process.tap(vni)) else {
            for InnerFrame { frame, .. } in frames {
                total_bytes += frame.len();
                drops.increment(DropReason::UnknownNetwork);
            }
            return total_bytes;
        };

        let mut filter = network.source_filter(&peer.id);
        let mut coalescer = Coalescer::default();
        let mut write = |header: &Header, frame: &[&[u8]]| {
            if !tap.write(header, frame) {
                drops.increment(DropReason::WriteError);
            }
        };
        for InnerFrame { frame, partial_checksum, .. } in frames {
            total_bytes += frame.len();
            if filter.allows(frame) {
                coalescer.push((frame, partial_checksum), &mut write);
            } else {
                drops.increment(DropReason::Spoofed);
            }
        }
        coalescer.flush(&mut write);

        total_bytes
    }
}

/// Returns whether `datagram` is a transport data message for `tunnel`.
fn is_data_for_tunnel(datagram: &[u8], tunnel: &Tunnel) -> bool {
    let Some(receiver_index) = read_bytes(datagram, MESSAGE_DATA.len()) else { return false };
    datagram.starts_with(&MESSAGE_DATA) && u32::from_le_bytes(receiver_index) >> 8 == tunnel.index
}
