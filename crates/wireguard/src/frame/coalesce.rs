//! Merges consecutive TCP segments into superframes, which the kernel handles at once. It merges only what the kernel would
//! split into the same segments again: existing checksums are verified, and a shorter segment is the last one of its
//! superframe. The order of each flow is kept.

use crate::frame::checksum::{PartialChecksum, Sum};
use crate::frame::ethernet::{ETHERNET, IPV6, Segment, TCP, addresses, field, put, read_u16};
use crate::frame::virtio_net::{DATA_VALID, Gso, Header, NEEDS_CSUM};

/// Number of flows that are merged at a time. A segment of another one completes the oldest superframe.
const MAX_FLOWS: usize = 8;
/// Most segments of one superframe. They are written with their headers in one call, which takes 1,024 parts (`IOV_MAX`).
const MAX_SEGMENTS: usize = 1000;
/// Size of the largest packet of IPv4, and of the largest payload of IPv6.
const MAX_PACKET_SIZE: usize = 65_535;
const ACK: u8 = 0x10;
const PSH: u8 = 0x08;
/// Offset of the checksum in a TCP header.
const CHECKSUM_OFFSET: usize = 16;

/// Incomplete superframes. They refer to the frames, which are not copied. The function `out` gets the header and the parts of
/// each complete superframe.
#[derive(Debug, Default)]
pub struct Coalescer<'a>(Vec<Pending<'a>>);

#[derive(Debug)]
struct Pending<'a> {
    /// The first frame.
    first: &'a [u8],
    segment: Segment,
    /// Its payload and that of those that follow.
    payloads: Vec<&'a [u8]>,
    /// Bytes of the superframe so far.
    length: usize,
    next_sequence: u32,
    /// The checksum that the first segment lacks.
    partial_checksum: Option<PartialChecksum>,
    /// Whether the last segment has the flag PSH: nothing may follow it.
    pushed: bool,
    /// Whether the last segment is shorter than the first: nothing may follow it.
    short: bool,
}

impl<'a> Coalescer<'a> {
    /// Adds a frame. One that cannot be merged is passed on at once, after the earlier ones of its flow.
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

    /// Passes all superframes on.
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

    /// Bytes of payload of each segment but the last.
    fn size(&self) -> usize {
        self.first.len() - self.segment.payload
    }

    /// Whether addresses and ports are the same.
    fn is_same_flow(&self, frame: &[u8], segment: &Segment) -> bool {
        segment.v6 == self.segment.v6
            && if segment.v6 {
                bytes_equal::<36>(self.first, frame, ETHERNET + 8)
            } else {
                bytes_equal::<12>(self.first, frame, ETHERNET + 12)
            }
    }

    /// Whether the segment comes next, and differs only in fields that splitting a superframe computes.
    fn accepts(&self, frame: &[u8], segment: &Segment) -> bool {
        let (first, transport) = (self.first, segment.transport);
        let size = segment.end - segment.payload;
        let ip_matches = if segment.v6 {
            bytes_equal::<4>(first, frame, ETHERNET) && bytes_equal::<2>(first, frame, ETHERNET + 6)
        } else {
            // The version, the type of service, the fragment bits and the time to live.
            bytes_equal::<2>(first, frame, ETHERNET) && bytes_equal::<4>(first, frame, ETHERNET + 6)
        };
        let options = transport + 18..segment.payload;
        let max_size = MAX_PACKET_SIZE - if segment.v6 { 0 } else { 20 };
        let total = self.length + size - transport;
        !(self.pushed || self.short || self.payloads.len() == MAX_SEGMENTS)
            && segment.payload == self.segment.payload
            && size <= self.size()
            && total <= max_size
            && sequence(frame, segment) == self.next_sequence
            && bytes_equal::<ETHERNET>(first, frame, 0)
            && ip_matches
            // The acknowledgement, the header length, the window and the options.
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
        self.short = payload.len() < self.size();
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

    /// The headers of the superframe.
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
            gso_size: self.size() as u16,
            csum_start: transport as u16,
            csum_offset: CHECKSUM_OFFSET as u16,
        };
        (header, headers)
    }
}

/// Has the kernel compute the checksum, if it is ever needed.
fn needs_csum_header(PartialChecksum { start, offset }: PartialChecksum) -> Header {
    Header { flags: NEEDS_CSUM, csum_start: start, csum_offset: offset, ..Header::default() }
}

/// Whether the segment has payload, no flags but ACK and PSH, and right checksums or partial ones.
fn is_mergeable(
    frame: &[u8],
    segment: &Segment,
    partial_checksum: Option<PartialChecksum>,
) -> bool {
    let plain = flags(frame, segment) & !PSH == ACK && read_u16(frame, segment.transport + 18) == 0;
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
    plain && segment.end > segment.payload && is_ip_valid && is_checksum_valid()
}

/// Whether both have the same `N` bytes at this offset. The compiler makes a simple comparison of a constant number.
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
