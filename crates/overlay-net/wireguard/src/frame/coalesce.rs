//! Coalesces consecutive TCP segments into superframes that the kernel processes as a unit. Segments are merged only if
//! the kernel would split the result into the same segments: existing checksums are verified, and a short segment
//! terminates its superframe. Ordering within each flow is preserved.

use crate::frame::checksum::{PartialChecksum, Sum};
use crate::frame::ethernet::{
    ETH_HLEN, IPV6_HEADER_LEN, Segment, TCP, ip_addresses, read_bytes, read_u16, write_bytes,
};
use crate::frame::virtio_net::{DATA_VALID, Gso, Header, NEEDS_CSUM};

/// Maximum number of flows coalesced concurrently. A segment from an additional flow flushes the oldest superframe.
const MAX_FLOWS: usize = 8;
/// Maximum number of segments per superframe. The segments and headers are written in one call, which is limited to
/// 1,024 buffers (`IOV_MAX`).
const MAX_SEGMENTS: usize = 1000;
/// Maximum IPv4 packet size and IPv6 payload size, in bytes.
const MAX_PACKET_SIZE: usize = 65_535;
const ACK: u8 = 0x10;
const PSH: u8 = 0x08;
/// Offset of the checksum in a TCP header.
const CHECKSUM_OFFSET: usize = 16;

/// Pending superframes, which borrow their frames without copying. The `out` callback of each method receives the virtio
/// header and the buffers of every completed superframe.
#[derive(Debug, Default)]
pub struct Coalescer<'a>(Vec<Superframe<'a>>);

#[derive(Debug)]
struct Superframe<'a> {
    /// The first frame.
    first_frame: &'a [u8],
    segment: Segment,
    /// Payloads of all segments, including the first.
    payloads: Vec<&'a [u8]>,
    /// Current length of the superframe in bytes.
    length: usize,
    next_sequence: u32,
    /// Partial checksum of the first segment, if any.
    partial_checksum: Option<PartialChecksum>,
    /// Whether the last segment has PSH set, which terminates the superframe.
    has_psh: bool,
    /// Whether the last segment is shorter than the first, which terminates the superframe.
    has_short_tail: bool,
}

impl<'a> Coalescer<'a> {
    /// Adds a frame. A frame that cannot be merged is emitted immediately, after any pending frames of its flow.
    pub fn push(
        &mut self,
        (frame, partial_checksum): (&'a [u8], Option<PartialChecksum>),
        out: &mut impl FnMut(&Header, &[&[u8]]),
    ) {
        let single_header = partial_checksum.map_or(Header::default(), needs_csum_header);
        let Some(segment) = Segment::parse(frame) else {
            return out(&single_header, &[frame]);
        };
        let frame = &frame[..segment.end];
        let matches_flow = |p: &Superframe<'_>| p.is_same_flow(frame, &segment);
        let index = self.0.iter().position(matches_flow);
        let mergeable = is_mergeable(frame, &segment, partial_checksum);
        if let Some(index) = index {
            let pending = &mut self.0[index];
            if mergeable && pending.can_append(frame, &segment) {
                return pending.append(frame, &segment);
            }
            self.0.remove(index).emit(out);
        }
        if !mergeable {
            return out(&single_header, &[frame]);
        }
        if self.0.len() == MAX_FLOWS {
            self.0.remove(0).emit(out);
        }
        self.0.push(Superframe::new(frame, segment, partial_checksum));
    }

    /// Emits all pending superframes.
    pub fn flush(self, out: &mut impl FnMut(&Header, &[&[u8]])) {
        self.0.into_iter().for_each(|pending| pending.emit(out));
    }
}

impl<'a> Superframe<'a> {
    fn new(
        first_frame: &'a [u8],
        segment: Segment,
        partial_checksum: Option<PartialChecksum>,
    ) -> Self {
        let payload = &first_frame[segment.payload_start..];
        Self {
            first_frame,
            segment,
            payloads: vec![payload],
            length: first_frame.len(),
            partial_checksum,
            next_sequence: sequence_number(first_frame, &segment)
                .wrapping_add(payload.len() as u32),
            has_psh: tcp_flags(first_frame, &segment) & PSH != 0,
            has_short_tail: false,
        }
    }

    /// Returns the payload size of every segment except the last, in bytes.
    fn segment_size(&self) -> usize {
        self.first_frame.len() - self.segment.payload_start
    }

    /// Returns whether the addresses and ports match.
    fn is_same_flow(&self, frame: &[u8], segment: &Segment) -> bool {
        segment.is_ipv6 == self.segment.is_ipv6
            && if segment.is_ipv6 {
                bytes_equal::<36>(self.first_frame, frame, ETH_HLEN + 8)
            } else {
                bytes_equal::<12>(self.first_frame, frame, ETH_HLEN + 12)
            }
    }

    /// Returns whether `segment` is next in sequence and differs only in fields that segmentation recomputes.
    fn can_append(&self, frame: &[u8], segment: &Segment) -> bool {
        let (first, transport) = (self.first_frame, segment.tcp_start);
        let payload_size = segment.end - segment.payload_start;
        let ip_matches = if segment.is_ipv6 {
            bytes_equal::<4>(first, frame, ETH_HLEN) && bytes_equal::<2>(first, frame, ETH_HLEN + 6)
        } else {
            // Compare the version, type of service, fragment bits and TTL.
            bytes_equal::<2>(first, frame, ETH_HLEN) && bytes_equal::<4>(first, frame, ETH_HLEN + 6)
        };
        let options = transport + 18..segment.payload_start;
        let max_size = MAX_PACKET_SIZE - if segment.is_ipv6 { 0 } else { 20 };
        let total = self.length + payload_size - transport;
        !(self.has_psh || self.has_short_tail || self.payloads.len() == MAX_SEGMENTS)
            && segment.payload_start == self.segment.payload_start
            && payload_size <= self.segment_size()
            && total <= max_size
            && sequence_number(frame, segment) == self.next_sequence
            && bytes_equal::<ETH_HLEN>(first, frame, 0)
            && ip_matches
            // Compare the acknowledgment number, header length, window and options.
            && bytes_equal::<5>(first, frame, transport + 8)
            && bytes_equal::<2>(first, frame, transport + 14)
            && first[options.clone()] == frame[options]
            && (tcp_flags(first, segment) ^ tcp_flags(frame, segment)) & !PSH == 0
    }

    fn append(&mut self, frame: &'a [u8], segment: &Segment) {
        let payload = &frame[segment.payload_start..];
        self.payloads.push(payload);
        self.length += payload.len();
        self.next_sequence = self.next_sequence.wrapping_add(payload.len() as u32);
        self.has_psh = tcp_flags(frame, segment) & PSH != 0;
        self.has_short_tail = payload.len() < self.segment_size();
    }

    fn emit(self, out: &mut impl FnMut(&Header, &[&[u8]])) {
        if self.payloads.len() == 1 {
            let verified = Header { flags: DATA_VALID, ..Header::default() };
            return out(
                &self.partial_checksum.map_or(verified, needs_csum_header),
                &[self.first_frame],
            );
        }
        let (virtio_header, packet_headers) = self.superframe_headers();
        let mut parts: Vec<&[u8]> = self.payloads;
        parts.insert(0, &packet_headers);
        out(&virtio_header, &parts);
    }

    /// Builds the virtio and packet headers of the superframe.
    fn superframe_headers(&self) -> (Header, Vec<u8>) {
        let Segment { is_ipv6, tcp_start, payload_start, .. } = self.segment;
        let (mut headers, length) =
            (self.first_frame[..payload_start].to_vec(), self.length - ETH_HLEN);
        if self.has_psh {
            headers[tcp_start + 13] |= PSH;
        }
        if is_ipv6 {
            write_bytes(
                &mut headers,
                ETH_HLEN + 4,
                &((length - IPV6_HEADER_LEN) as u16).to_be_bytes(),
            );
        } else {
            write_bytes(&mut headers, ETH_HLEN + 2, &(length as u16).to_be_bytes());
            write_bytes(&mut headers, ETH_HLEN + 10, &[0, 0]);
            let checksum = Sum::default().add_bytes(&headers[ETH_HLEN..tcp_start]).finish();
            write_bytes(&mut headers, ETH_HLEN + 10, &checksum);
        }
        if let Some((source, target)) = ip_addresses(&headers) {
            let partial = Sum::pseudo_header(source, target, TCP, self.length - tcp_start).fold();
            write_bytes(&mut headers, tcp_start + CHECKSUM_OFFSET, &partial);
        }
        let header = Header {
            flags: NEEDS_CSUM,
            gso: if is_ipv6 { Gso::Tcp6 } else { Gso::Tcp4 },
            hdr_len: payload_start as u16,
            gso_size: self.segment_size() as u16,
            csum_start: tcp_start as u16,
            csum_offset: CHECKSUM_OFFSET as u16,
        };
        (header, headers)
    }
}

/// Returns a header that defers checksum computation to the kernel.
fn needs_csum_header(PartialChecksum { start, offset }: PartialChecksum) -> Header {
    Header { flags: NEEDS_CSUM, csum_start: start, csum_offset: offset, ..Header::default() }
}

/// Returns whether the segment has a payload, no flags other than ACK and PSH, and valid or partial checksums.
fn is_mergeable(
    frame: &[u8],
    segment: &Segment,
    partial_checksum: Option<PartialChecksum>,
) -> bool {
    let has_only_ack_or_psh =
        tcp_flags(frame, segment) & !PSH == ACK && read_u16(frame, segment.tcp_start + 18) == 0;
    let Some((source, target)) = ip_addresses(frame) else { return false };
    let tcp = &frame[segment.tcp_start..segment.end];
    let is_ip_valid =
        segment.is_ipv6 || Sum::default().add_bytes(&frame[ETH_HLEN..segment.tcp_start]).is_valid();
    let is_checksum_valid = || match partial_checksum {
        Some(partial) => {
            usize::from(partial.start) == segment.tcp_start
                && usize::from(partial.offset) == CHECKSUM_OFFSET
        }
        None => Sum::pseudo_header(source, target, TCP, tcp.len()).add_bytes(tcp).is_valid(),
    };
    has_only_ack_or_psh && segment.end > segment.payload_start && is_ip_valid && is_checksum_valid()
}

/// Returns whether both slices have the same `N` bytes at `offset`. The constant length compiles to a direct comparison.
fn bytes_equal<const N: usize>(left: &[u8], right: &[u8], offset: usize) -> bool {
    read_bytes::<N>(left, offset) == read_bytes::<N>(right, offset)
}

fn sequence_number(frame: &[u8], segment: &Segment) -> u32 {
    read_bytes(frame, segment.tcp_start + 4).map_or(0, u32::from_be_bytes)
}

fn tcp_flags(frame: &[u8], segment: &Segment) -> u8 {
    frame[segment.tcp_start + 13]
}

#[cfg(test)]
mod tests;
