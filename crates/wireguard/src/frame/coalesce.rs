//! Coalesces consecutive TCP segments into superframes that the kernel processes as a unit. Segments are merged only if
//! the kernel would split the result into the same segments: existing checksums are verified, and a short segment
//! terminates its superframe. Ordering within each flow is preserved.

use crate::frame::checksum::{PartialChecksum, Sum};
use crate::frame::ethernet::{ETHERNET, IPV6, Segment, TCP, addresses, field, put, read_u16};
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

/// Pending superframes, which borrow their frames without copying. The `out` callback receives the header and parts of
/// each completed superframe.
#[derive(Debug, Default)]
pub struct Coalescer<'a>(Vec<Pending<'a>>);

#[derive(Debug)]
struct Pending<'a> {
    /// The first frame.
    first: &'a [u8],
    segment: Segment,
    /// Payloads of all segments, including the first.
    payloads: Vec<&'a [u8]>,
    /// Current length of the superframe in bytes.
    length: usize,
    next_sequence: u32,
    /// Partial checksum of the first segment, if any.
    partial_checksum: Option<PartialChecksum>,
    /// Whether the last segment has PSH set, which terminates the superframe.
    pushed: bool,
    /// Whether the last segment is shorter than the first, which terminates the superframe.
    short: bool,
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
        let matches_flow = |p: &Pending<'_>| p.is_same_flow(frame, &segment);
        let index = self.0.iter().position(matches_flow);
        let mergeable = is_mergeable(frame, &segment, partial_checksum);
        if let Some(index) = index {
            let pending = &mut self.0[index];
            if mergeable && pending.accepts(frame, &segment) {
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
        self.0.push(Pending::new(frame, segment, partial_checksum));
    }

    /// Emits all pending superframes.
    pub fn flush(self, out: &mut impl FnMut(&Header, &[&[u8]])) {
        self.0.into_iter().for_each(|pending| pending.emit(out));
    }
}

impl<'a> Pending<'a> {
    fn new(first: &'a [u8], segment: Segment, partial_checksum: Option<PartialChecksum>) -> Self {
        let payload = &first[segment.payload..];
        Self {
            first,
            segment,
            payloads: vec![payload],
            length: first.len(),
            partial_checksum,
            next_sequence: sequence(first, &segment).wrapping_add(payload.len() as u32),
            pushed: flags(first, &segment) & PSH != 0,
            short: false,
        }
    }

    /// Returns the payload size of every segment except the last, in bytes.
    fn segment_size(&self) -> usize {
        self.first.len() - self.segment.payload
    }

    /// Returns whether the addresses and ports match.
    fn is_same_flow(&self, frame: &[u8], segment: &Segment) -> bool {
        segment.v6 == self.segment.v6
            && if segment.v6 {
                bytes_equal::<36>(self.first, frame, ETHERNET + 8)
            } else {
                bytes_equal::<12>(self.first, frame, ETHERNET + 12)
            }
    }

    /// Returns whether `segment` is next in sequence and differs only in fields that segmentation recomputes.
    fn accepts(&self, frame: &[u8], segment: &Segment) -> bool {
        let (first, transport) = (self.first, segment.transport);
        let size = segment.end - segment.payload;
        let ip_matches = if segment.v6 {
            bytes_equal::<4>(first, frame, ETHERNET) && bytes_equal::<2>(first, frame, ETHERNET + 6)
        } else {
            // Compare the version, type of service, fragment bits and TTL.
            bytes_equal::<2>(first, frame, ETHERNET) && bytes_equal::<4>(first, frame, ETHERNET + 6)
        };
        let options = transport + 18..segment.payload;
        let max_size = MAX_PACKET_SIZE - if segment.v6 { 0 } else { 20 };
        let total = self.length + size - transport;
        !(self.pushed || self.short || self.payloads.len() == MAX_SEGMENTS)
            && segment.payload == self.segment.payload
            && size <= self.segment_size()
            && total <= max_size
            && sequence(frame, segment) == self.next_sequence
            && bytes_equal::<ETHERNET>(first, frame, 0)
            && ip_matches
            // Compare the acknowledgment number, header length, window and options.
            && bytes_equal::<5>(first, frame, transport + 8)
            && bytes_equal::<2>(first, frame, transport + 14)
            && first[options.clone()] == frame[options]
            && (flags(first, segment) ^ flags(frame, segment)) & !PSH == 0
    }

    fn append(&mut self, frame: &'a [u8], segment: &Segment) {
        let payload = &frame[segment.payload..];
        self.payloads.push(payload);
        self.length += payload.len();
        self.next_sequence = self.next_sequence.wrapping_add(payload.len() as u32);
        self.pushed = flags(frame, segment) & PSH != 0;
        self.short = payload.len() < self.segment_size();
    }

    fn emit(self, out: &mut impl FnMut(&Header, &[&[u8]])) {
        if self.payloads.len() == 1 {
            let verified = Header { flags: DATA_VALID, ..Header::default() };
            return out(&self.partial_checksum.map_or(verified, needs_csum_header), &[self.first]);
        }
        let (header, headers) = self.superframe_headers();
        let mut parts: Vec<&[u8]> = self.payloads;
        parts.insert(0, &headers);
        out(&header, &parts);
    }

    /// Builds the virtio and packet headers of the superframe.
    fn superframe_headers(&self) -> (Header, Vec<u8>) {
        let Segment { v6, transport, payload, .. } = self.segment;
        let (mut headers, length) = (self.first[..payload].to_vec(), self.length - ETHERNET);
        if self.pushed {
            headers[transport + 13] |= PSH;
        }
        if v6 {
            put(&mut headers, ETHERNET + 4, &((length - IPV6) as u16).to_be_bytes());
        } else {
            put(&mut headers, ETHERNET + 2, &(length as u16).to_be_bytes());
            put(&mut headers, ETHERNET + 10, &[0, 0]);
            let checksum = Sum::default().add_bytes(&headers[ETHERNET..transport]).finish();
            put(&mut headers, ETHERNET + 10, &checksum);
        }
        if let Some((source, target)) = addresses(&headers) {
            let partial = Sum::pseudo(source, target, TCP, self.length - transport).partial();
            put(&mut headers, transport + CHECKSUM_OFFSET, &partial);
        }
        let header = Header {
            flags: NEEDS_CSUM,
            gso: if v6 { Gso::Tcp6 } else { Gso::Tcp4 },
            hdr_len: payload as u16,
            gso_size: self.segment_size() as u16,
            csum_start: transport as u16,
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
    let has_plain_flags =
        flags(frame, segment) & !PSH == ACK && read_u16(frame, segment.transport + 18) == 0;
    let Some((source, target)) = addresses(frame) else { return false };
    let tcp = &frame[segment.transport..segment.end];
    let is_ip_valid =
        segment.v6 || Sum::default().add_bytes(&frame[ETHERNET..segment.transport]).is_valid();
    let is_checksum_valid = || match partial_checksum {
        Some(partial) => {
            usize::from(partial.start) == segment.transport
                && usize::from(partial.offset) == CHECKSUM_OFFSET
        }
        None => Sum::pseudo(source, target, TCP, tcp.len()).add_bytes(tcp).is_valid(),
    };
    has_plain_flags && segment.end > segment.payload && is_ip_valid && is_checksum_valid()
}

/// Returns whether both slices have the same `N` bytes at `offset`. The constant length compiles to a direct comparison.
fn bytes_equal<const N: usize>(left: &[u8], right: &[u8], offset: usize) -> bool {
    field::<N>(left, offset) == field::<N>(right, offset)
}

fn sequence(frame: &[u8], segment: &Segment) -> u32 {
    field(frame, segment.transport + 4).map_or(0, u32::from_be_bytes)
}

fn flags(frame: &[u8], segment: &Segment) -> u8 {
    frame[segment.transport + 13]
}

#[cfg(test)]
mod tests;
