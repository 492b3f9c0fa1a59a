//! A network's TAP device. Outgoing container frames are read from the device, segmented,
//! encapsulated, encrypted and sent. Incoming frames from peers are written to it.

use std::hash::Hasher;
use std::io::IoSlice;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use fnv::FnvHasher;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::{Errno, read, writev};

use super::Process;
use crate::counters::DropReason;
use crate::frame::ethernet::{ETH_HLEN, macs, read_bytes};
use crate::frame::segment::Segmenter;
use crate::frame::virtio_net::{self, Header};
use crate::frame::vxlan::{self, Encapsulation, Endpoints};
use crate::mesh::{OVERHEAD, Peer};
use crate::relay::Hop;
use crate::udp::{self, GsoBatches};

/// Headroom before each read, so that the VXLAN headers can overwrite the virtio header in place.
const HEADROOM: usize = vxlan::HEADER_LEN - virtio_net::HEADER_LEN;
/// Frames up to this size in bytes are batched into one send call. A larger frame flushes the
/// batch.
pub const SMALL_FRAME_SIZE: usize = 1024;
/// Maximum size of a superframe in bytes, including headers.
const MAX_SUPERFRAME_SIZE: usize = virtio_net::HEADER_LEN + ETH_HLEN + 65_535;
// Byte range that identifies a flow: from the IPv4 source address through the transport ports.
const FLOW_START: usize = ETH_HLEN + 12;
const FLOW_END: usize = ETH_HLEN + 24;

/// An open TAP device.
#[derive(Debug)]
pub struct Tap {
    pub vni: u32,
    /// Interface index in the network's namespace.
    pub ifindex: u32,
    pub file: OwnedFd,
}

impl Tap {
    pub fn new(vni: u32, ifindex: u32, file: OwnedFd) -> Result<Self, Errno> {
        fcntl_setfl(&file, fcntl_getfl(&file)? | OFlags::NONBLOCK)?;
        Ok(Self { vni, ifindex, file })
    }

    /// Writes a frame from multiple buffers. Returns whether the kernel accepted it.
    pub fn write(&self, header: &Header, frame: &[&[u8]]) -> bool {
        let header = header.to_bytes();
        let parts = std::iter::once(&header[..]).chain(frame.iter().copied());
        let parts: Vec<IoSlice<'_>> = parts.map(IoSlice::new).collect();
        writev(&self.file, &parts).is_ok()
    }

    /// Forwards up to `max_frames` outgoing frames, stopping after one larger than
    /// [`SMALL_FRAME_SIZE`]. Returns `false` if the device was deleted.
    pub fn forward_frames(
        &self,
        process: &Process,
        sender: &mut Sender,
        max_frames: usize,
    ) -> bool {
        let mut buffer = std::mem::take(&mut sender.read_buffer);
        buffer.resize(HEADROOM + MAX_SUPERFRAME_SIZE, 0);

        let mut device_exists = true;
        for _ in 0..max_frames {
            match read(&self.file, &mut buffer[HEADROOM..]) {
                Ok(length) => {
                    let frame = &mut buffer[..HEADROOM + length];
                    if let Err(reason) = sender.enqueue_frame(process, self.vni, frame) {
                        process.drops.increment(reason);
                    }
                    if length > SMALL_FRAME_SIZE {
                        break;
                    }
                }
                Err(Errno::AGAIN) => break,
                Err(Errno::INTR) => {}
                Err(_) => {
                    device_exists = false;
                    break;
                }
            }
        }

        sender.flush(process);
        sender.read_buffer = buffer;
        device_exists
    }
}

/// Pending outgoing datagrams. The buffers are reused across calls.
#[derive(Default)]
pub struct Sender {
    read_buffer: Vec<u8>,
    /// Encrypted datagrams. Only the first `encrypted_len` bytes are valid.
    encrypted: Vec<u8>,
    encrypted_len: usize,
    batches: GsoBatches,
    destination: Option<SocketAddr>,
}

impl Sender {
    /// Segments, encapsulates and encrypts a frame from the kernel. `bytes` consists of the
    /// headroom, the virtio header and the frame.
    fn enqueue_frame(
        &mut self,
        process: &Process,
        vni: u32,
        bytes: &mut [u8],
    ) -> Result<(), DropReason> {
        let header = read_bytes(bytes, HEADROOM).and_then(|header| Header::parse(&header));
        let header = header.ok_or(DropReason::Malformed)?;
        let frame = bytes.get(vxlan::HEADER_LEN..).ok_or(DropReason::Malformed)?;
        let (destination_mac, _) = macs(frame).ok_or(DropReason::Malformed)?;
        let length = frame.len();
        let flow_hash = flow_hash(frame);
        let mut segmenter =
            Segmenter::new(header, bytes, vxlan::HEADER_LEN).ok_or(DropReason::Malformed)?;

        let config = process.config();
        let network = config.networks.get(&vni).ok_or(DropReason::UnknownNetwork)?;
        let node = network.node_by_mac(destination_mac).ok_or(DropReason::UnknownDestination)?;
        let peer = config.mesh.peer(node).ok_or(DropReason::UnknownPeer)?;
        let route = peer.routes().current().ok_or(DropReason::UnknownPeer)?;
        process.check_route(peer);

        // All pending datagrams have the same destination.
        let to = route.address;
        if self.destination != Some(to) {
            self.flush(process);
            self.destination = Some(to);
        }

        let endpoints = Endpoints::in_tunnel(config.mesh.vxlan_port);
        let partial_checksum = segmenter.partial_checksum();
        let encapsulation = Encapsulation { endpoints, vni, flow_hash, partial_checksum };
        let hop = if route.is_relayed { Hop::ToRelay(peer.tag) } else { Hop::Direct };
        self.encrypt(&mut segmenter, peer, &encapsulation, hop)?;
        peer.sent().add(segmenter.count(), length);
        Ok(())
    }

    /// Encrypts the segments and appends them to the pending datagrams.
    fn encrypt(
        &mut self,
        segmenter: &mut Segmenter<'_>,
        peer: &Peer,
        encapsulation: &Encapsulation,
        hop: Hop,
    ) -> Result<(), DropReason> {
        let tunnel = peer.best_tunnel().ok_or(DropReason::UnknownPeer)?;

        let max_datagram_len = vxlan::HEADER_LEN + segmenter.max_len() + OVERHEAD;
        let needed = self.encrypted_len + segmenter.count() * max_datagram_len;
        if self.encrypted.len() < needed {
            self.encrypted.resize(needed, 0);
        }

        let mut session = tunnel.lock();
        while let Some(packet) = segmenter.next_segment() {
            encapsulation.write(packet);
            if let Some(datagram) =
                session.encrypt(packet, &mut self.encrypted[self.encrypted_len..])
            {
                let length = datagram.len();
                hop.mark(&mut self.encrypted[self.encrypted_len..]);
                self.batches.add(self.encrypted_len, length);
                self.encrypted_len += length;
            }
        }
        Ok(())
    }

    /// Sends the pending datagrams.
    fn flush(&mut self, process: &Process) {
        let socket = process.socket();
        for batch in self.batches.iter() {
            let bytes = &self.encrypted[batch.start..batch.end];
            let is_sent = match (&socket, self.destination) {
                (Some(socket), Some(to)) => udp::send(socket, to, bytes, batch.datagram_size),
                _ => false,
            };
            if !is_sent {
                process.drops.increment(DropReason::SendError);
            }
        }

        self.batches.clear();
        self.encrypted_len = 0;
    }
}

/// Hashes a frame's addresses and ports. Routers use the resulting source port to balance flows
/// across links.
fn flow_hash(frame: &[u8]) -> u16 {
    let end = frame.len().min(FLOW_END);
    let mut hasher = FnvHasher::default();
    hasher.write(&frame[end.min(FLOW_START)..end]);
    let hash = hasher.finish();
    (hash ^ (hash >> 32)) as u16
}
