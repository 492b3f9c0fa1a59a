//! Splits a GSO superframe into MTU-sized frames. Each frame gets its own length, IP ID, sequence
//! number and flags. TCP and UDP checksums are offloaded to the receiver if the VXLAN header can
//! encode their location.

use crate::frame::checksum::{PartialChecksum, Sum};
use crate::frame::ethernet::{
    ETH_HLEN, IPV6_HEADER_LEN, TCP, UDP, UDP_HEADER_LEN, ip_addresses, is_ipv6, read_bytes,
    read_u16, tcp_header_len, update_ipv4_checksum, write_bytes,
};
use crate::frame::layout::{ipv4, ipv6, tcp, udp};
use crate::frame::virtio_net::{Gso, Header, NEEDS_CSUM};
use crate::frame::vxlan;

/// TCP flags FIN and PSH, which are set only on the last segment.
const LAST_ONLY_FLAGS: u8 = 0x01 | 0x08;
/// TCP flag CWR, which is set only on the first segment.
const FIRST_ONLY_FLAGS: u8 = 0x80;

/// Segments a frame in place. Each segment's headers overwrite the tail of the previous segment,
/// which has already been encrypted.
#[derive(Debug)]
pub struct Segmenter<'a> {
    /// Headroom followed by the frame.
    bytes: &'a mut [u8],
    headroom: usize,
    template: HeaderTemplate,
    next_index: usize,
}

/// Template for the segment headers.
#[derive(Debug)]
struct HeaderTemplate {
    /// Headers of the superframe, or empty if the frame is not segmented.
    bytes: Vec<u8>,
    virtio: Header,
    /// Offset of the transport header.
    transport: usize,
    /// Payload size of every segment except the last, in bytes.
    payload_size: usize,
    segment_count: usize,
}

impl<'a> Segmenter<'a> {
    /// Creates a segmenter for the frame that follows `headroom` bytes. Returns `None` if the
    /// header offsets are out of bounds.
    pub fn new(header: Header, bytes: &'a mut [u8], headroom: usize) -> Option<Self> {
        let template = HeaderTemplate::new(header, bytes.get(headroom..)?)?;
        Some(Self { bytes, headroom, template, next_index: 0 })
    }

    /// Returns the number of segments, which is at least one.
    pub fn count(&self) -> usize {
        self.template.segment_count
    }

    /// Returns the length of the largest segment.
    pub fn max_len(&self) -> usize {
        let frame_len = self.bytes.len() - self.headroom;
        match self.template.segment_count {
            1 => frame_len,
            _ => self.template.bytes.len() + self.template.payload_size,
        }
    }

    /// Returns the location of the offloaded checksum, or `None` if the segments have full
    /// checksums.
    pub fn partial_checksum(&self) -> Option<PartialChecksum> {
        self.template.partial_checksum()
    }

    /// Returns the next segment, including its headroom. This overwrites part of the previous
    /// segment.
    pub fn next_segment(&mut self) -> Option<&mut [u8]> {
        let index = self.next_index;
        let template = &self.template;
        if index == template.segment_count {
            return None;
        }
        self.next_index += 1;

        // Shifting the start by whole payloads leaves space for the headroom and the headers
        // directly before this segment's payload, so the payload is never copied.
        let start = index * template.payload_size;
        let end = (start + self.headroom + self.max_len()).min(self.bytes.len());
        let segment = &mut self.bytes[start..end];
        template.write(index, &mut segment[self.headroom..]);
        Some(segment)
    }
}

impl HeaderTemplate {
    fn new(virtio: Header, frame: &[u8]) -> Option<Self> {
        if frame.len() < ETH_HLEN {
            return None;
        }

        let transport = usize::from(virtio.csum_start);
        let unsegmented =
            Self { bytes: Vec::new(), virtio, transport, payload_size: 0, segment_count: 1 };
        if virtio.gso == Gso::None {
            let checksum_start = transport + usize::from(virtio.csum_offset);
            let is_valid = virtio.flags & NEEDS_CSUM == 0 || checksum_start + 2 <= frame.len();
            return is_valid.then_some(unsegmented);
        }

        let transport_header_len = match virtio.gso {
            Gso::Udp => UDP_HEADER_LEN,
            _ => tcp_header_len(frame, transport)?,
        };
        let payload_start = transport + transport_header_len;
        let payload_size = usize::from(virtio.gso_size);

        let ip_header_len = if is_ipv6(frame) { IPV6_HEADER_LEN } else { ipv4::HEADER_LEN };
        let is_tcp_header_truncated =
            virtio.gso != Gso::Udp && transport_header_len < tcp::MIN_HEADER_LEN;
        let is_out_of_bounds = transport < ETH_HLEN + ip_header_len || payload_start > frame.len();
        if payload_size == 0 || is_tcp_header_truncated || is_out_of_bounds {
            return None;
        }

        let bytes = frame[..payload_start].to_vec();
        let segment_count = (frame.len() - payload_start).div_ceil(payload_size).max(1);
        Some(Self { bytes, payload_size, segment_count, ..unsegmented })
    }

    fn partial_checksum(&self) -> Option<PartialChecksum> {
        let Header { csum_start: start, csum_offset: offset, .. } = self.virtio;
        let partial_checksum = PartialChecksum { start, offset };
        let is_partial = self.virtio.flags & NEEDS_CSUM != 0 && vxlan::can_encode(partial_checksum);
        is_partial.then_some(partial_checksum)
    }

    /// Writes the headers of segment `index`. `frame` must already contain the payload.
    fn write(&self, index: usize, frame: &mut [u8]) {
        if self.virtio.gso == Gso::None {
            if self.virtio.flags & NEEDS_CSUM != 0 && self.partial_checksum().is_none() {
                self.complete_checksum(frame);
            }
            return;
        }

        frame[..self.bytes.len()].copy_from_slice(&self.bytes);
        self.update_ip_header(index, frame);
        match self.virtio.gso {
            Gso::Udp => self.update_udp_header(frame),
            _ => self.update_tcp_header(index, frame),
        }
    }

    fn update_ip_header(&self, index: usize, frame: &mut [u8]) {
        let ip_length = frame.len() - ETH_HLEN;
        if is_ipv6(frame) {
            let payload_length = (ip_length - IPV6_HEADER_LEN) as u16;
            write_bytes(frame, ETH_HLEN + ipv6::PAYLOAD_LENGTH, &payload_length.to_be_bytes());
            return;
        }

        let identification =
            read_u16(frame, ETH_HLEN + ipv4::IDENTIFICATION).wrapping_add(index as u16);
        write_bytes(frame, ETH_HLEN + ipv4::TOTAL_LENGTH, &(ip_length as u16).to_be_bytes());
        write_bytes(frame, ETH_HLEN + ipv4::IDENTIFICATION, &identification.to_be_bytes());
        update_ipv4_checksum(frame, self.transport);
    }

    fn update_tcp_header(&self, index: usize, frame: &mut [u8]) {
        let sequence_offset = self.transport + tcp::SEQUENCE;
        let first_sequence = read_bytes(frame, sequence_offset).map_or(0, u32::from_be_bytes);
        let sequence = first_sequence.wrapping_add((index * self.payload_size) as u32);
        write_bytes(frame, sequence_offset, &sequence.to_be_bytes());

        let flags = &mut frame[self.transport + tcp::FLAGS];
        if index + 1 < self.segment_count {
            *flags &= !LAST_ONLY_FLAGS;
        }
        if index > 0 {
            *flags &= !FIRST_ONLY_FLAGS;
        }

        self.set_checksum(TCP, tcp::CHECKSUM, frame);
    }

    fn update_udp_header(&self, frame: &mut [u8]) {
        let length = (frame.len() - self.transport) as u16;
        write_bytes(frame, self.transport + udp::LENGTH, &length.to_be_bytes());
        self.set_checksum(UDP, udp::CHECKSUM, frame);
    }

    /// Writes the checksum at `offset` in the transport header. If the receiver completes the
    /// checksum, it covers only the pseudo-header.
    fn set_checksum(&self, protocol: u8, offset: usize, frame: &mut [u8]) {
        let Some((source, target)) = ip_addresses(frame) else { return };
        let pseudo = Sum::pseudo_header(source, target, protocol, frame.len() - self.transport);
        if self.partial_checksum().is_some() {
            write_bytes(frame, self.transport + offset, &pseudo.fold());
            return;
        }

        write_bytes(frame, self.transport + offset, &[0, 0]);
        let checksum = wire_checksum(protocol, pseudo.add_bytes(&frame[self.transport..]).finish());
        write_bytes(frame, self.transport + offset, &checksum);
    }

    /// Completes a partial checksum. The checksum field initially holds the pseudo-header sum.
    fn complete_checksum(&self, frame: &mut [u8]) {
        let offset = usize::from(self.virtio.csum_offset);
        let sum = Sum::default().add_bytes(&frame[self.transport..]).finish();
        let protocol = if offset == udp::CHECKSUM { UDP } else { TCP };
        let checksum = wire_checksum(protocol, sum);
        write_bytes(frame, self.transport + offset, &checksum);
    }
}

/// Encodes a zero UDP checksum as 0xffff, because zero means "no checksum".
fn wire_checksum(protocol: u8, checksum: [u8; 2]) -> [u8; 2] {
    if protocol == UDP && checksum == [0, 0] { [0xff, 0xff] } else { checksum }
}
