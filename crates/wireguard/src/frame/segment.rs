//! Splits a GSO superframe into MTU-sized frames. Each frame gets its own length, IP ID, sequence number and flags. TCP
//! and UDP checksums are offloaded to the receiver if the VXLAN header can encode their location.

use crate::frame::checksum::{PartialChecksum, Sum};
use crate::frame::ethernet::{
    ETHERNET, IPV6, TCP, UDP, UDP_HEADER, addresses, field, put, read_u16,
};
use crate::frame::virtio_net::{Gso, Header, NEEDS_CSUM};
use crate::frame::vxlan;

/// TCP flags FIN and PSH, which are set only on the last segment.
const LAST_ONLY_FLAGS: u8 = 0x01 | 0x08;
/// TCP flag CWR, which is set only on the first segment.
const FIRST_ONLY_FLAGS: u8 = 0x80;
/// Offset of the checksum in a TCP header.
const TCP_CHECKSUM: usize = 16;
/// Offset of the checksum in a UDP header.
const UDP_CHECKSUM: usize = 6;

/// Segments a frame in place. Each segment's headers overwrite the tail of the previous segment, which has already been
/// encrypted.
#[derive(Debug)]
pub struct Segmenter<'a> {
    /// Headroom followed by the frame.
    bytes: &'a mut [u8],
    headroom: usize,
    headers: Headers,
    next: usize,
}

/// Template for the segment headers.
#[derive(Debug)]
struct Headers {
    /// Headers of the superframe, or empty if the frame is not segmented.
    bytes: Vec<u8>,
    header: Header,
    transport: usize,
    /// Payload size of every segment except the last, in bytes.
    size: usize,
    count: usize,
}

impl<'a> Segmenter<'a> {
    /// Creates a segmenter for the frame that follows `headroom` bytes. Returns `None` if the header offsets are out of bounds.
    pub fn new(header: Header, bytes: &'a mut [u8], headroom: usize) -> Option<Self> {
        let headers = Headers::new(header, bytes.get(headroom..)?)?;
        Some(Self { bytes, headroom, headers, next: 0 })
    }

    /// Returns the number of segments, which is at least one.
    pub fn count(&self) -> usize {
        self.headers.count
    }

    /// Returns the length of the largest segment.
    pub fn max_len(&self) -> usize {
        let frame = self.bytes.len() - self.headroom;
        match self.headers.count {
            1 => frame,
            _ => self.headers.bytes.len() + self.headers.size,
        }
    }

    /// Returns the location of the offloaded checksum, or `None` if the segments are complete.
    pub fn partial_checksum(&self) -> Option<PartialChecksum> {
        self.headers.partial_checksum()
    }

    /// Returns the next segment, including its headroom. This overwrites part of the previous segment.
    pub fn next_segment(&mut self) -> Option<&mut [u8]> {
        let (index, headers) = (self.next, &self.headers);
        if index == headers.count {
            return None;
        }
        self.next += 1;
        let start = index * headers.size;
        let length = match headers.count {
            1 => self.bytes.len(),
            _ => self.headroom + headers.bytes.len() + headers.size,
        };
        let end = (start + length).min(self.bytes.len());
        let segment = &mut self.bytes[start..end];
        headers.write(index, &mut segment[self.headroom..]);
        Some(segment)
    }
}

impl Headers {
    fn new(header: Header, frame: &[u8]) -> Option<Self> {
        if frame.len() < ETHERNET {
            return None;
        }
        let transport = usize::from(header.csum_start);
        let unsegmented = Self { bytes: Vec::new(), header, transport, size: 0, count: 1 };
        if header.gso == Gso::None {
            let checksum = transport + usize::from(header.csum_offset);
            let is_valid = header.flags & NEEDS_CSUM == 0 || checksum + 2 <= frame.len();
            return is_valid.then_some(unsegmented);
        }
        let transport_header = match header.gso {
            Gso::Udp => UDP_HEADER,
            _ => usize::from(*frame.get(transport + 12)? >> 4) * 4,
        };
        let (payload, size) = (transport + transport_header, usize::from(header.gso_size));
        let network_header = if is_v6(frame) { IPV6 } else { 20 };
        let is_short = header.gso != Gso::Udp && transport_header < 20;
        let is_out_of_bounds = transport < ETHERNET + network_header || payload > frame.len();
        if size == 0 || is_short || is_out_of_bounds {
            return None;
        }
        let count = (frame.len() - payload).div_ceil(size).max(1);
        Some(Self { bytes: frame[..payload].to_vec(), size, count, ..unsegmented })
    }

    fn partial_checksum(&self) -> Option<PartialChecksum> {
        let Header { csum_start: start, csum_offset: offset, .. } = self.header;
        let partial_checksum = PartialChecksum { start, offset };
        let is_partial = self.header.flags & NEEDS_CSUM != 0 && vxlan::can_encode(partial_checksum);
        is_partial.then_some(partial_checksum)
    }

    /// Writes the headers of segment `index`. `frame` must already contain the payload.
    fn write(&self, index: usize, frame: &mut [u8]) {
        if self.header.gso == Gso::None {
            if self.header.flags & NEEDS_CSUM != 0 && self.partial_checksum().is_none() {
                self.complete_checksum(frame);
            }
            return;
        }
        frame[..self.bytes.len()].copy_from_slice(&self.bytes);
        self.set_network_header(index, frame);
        match self.header.gso {
            Gso::Udp => self.set_udp(frame),
            _ => self.set_tcp(index, frame),
        }
    }

    fn set_network_header(&self, index: usize, frame: &mut [u8]) {
        let length = frame.len() - ETHERNET;
        if is_v6(frame) {
            put(frame, ETHERNET + 4, &((length - IPV6) as u16).to_be_bytes());
            return;
        }
        put(frame, ETHERNET + 2, &(length as u16).to_be_bytes());
        let identification = read_u16(frame, ETHERNET + 4).wrapping_add(index as u16);
        put(frame, ETHERNET + 4, &identification.to_be_bytes());
        put(frame, ETHERNET + 10, &[0, 0]);
        let checksum = Sum::default().add_bytes(&frame[ETHERNET..self.transport]).finish();
        put(frame, ETHERNET + 10, &checksum);
    }

    fn set_tcp(&self, index: usize, frame: &mut [u8]) {
        let transport = self.transport;
        let first = field(frame, transport + 4).map_or(0, u32::from_be_bytes);
        let sequence = first.wrapping_add((index * self.size) as u32);
        put(frame, transport + 4, &sequence.to_be_bytes());
        if index + 1 < self.count {
            frame[transport + 13] &= !LAST_ONLY_FLAGS;
        }
        if index > 0 {
            frame[transport + 13] &= !FIRST_ONLY_FLAGS;
        }
        self.set_checksum(TCP, TCP_CHECKSUM, frame);
    }

    fn set_udp(&self, frame: &mut [u8]) {
        let length = (frame.len() - self.transport) as u16;
        put(frame, self.transport + 4, &length.to_be_bytes());
        self.set_checksum(UDP, UDP_CHECKSUM, frame);
    }

    fn set_checksum(&self, protocol: u8, offset: usize, frame: &mut [u8]) {
        let Some((source, target)) = addresses(frame) else { return };
        let pseudo = Sum::pseudo(source, target, protocol, frame.len() - self.transport);
        if self.partial_checksum().is_some() {
            return put(frame, self.transport + offset, &pseudo.partial());
        }
        put(frame, self.transport + offset, &[0, 0]);
        let checksum = wire_checksum(protocol, pseudo.add_bytes(&frame[self.transport..]).finish());
        put(frame, self.transport + offset, &checksum);
    }

    /// Completes a partial checksum. The checksum field initially holds the pseudo-header sum.
    fn complete_checksum(&self, frame: &mut [u8]) {
        let offset = usize::from(self.header.csum_offset);
        let sum = Sum::default().add_bytes(&frame[self.transport..]).finish();
        let protocol = if offset == UDP_CHECKSUM { UDP } else { TCP };
        let checksum = wire_checksum(protocol, sum);
        put(frame, self.transport + offset, &checksum);
    }
}

fn is_v6(frame: &[u8]) -> bool {
    frame[12..ETHERNET] == [0x86, 0xdd]
}

/// Encodes a zero UDP checksum as 0xffff, because zero means "no checksum".
fn wire_checksum(protocol: u8, checksum: [u8; 2]) -> [u8; 2] {
    if protocol == UDP && checksum == [0, 0] { [0xff, 0xff] } else { checksum }
}
