//! Tests that segmentation and coalescing are inverses and produce valid frames.

use proptest::prelude::*;

use super::*;
use crate::frame::ethernet::UDP;
use crate::frame::segment::Segmenter;

/// Headroom before a frame that is segmented, in bytes.
const HEADROOM: usize = 36;

/// Builds a TCP superframe with a partial checksum, as the kernel sends it.
fn superframe(
    v6: bool,
    options_len: usize,
    payload: &[u8],
    flags: u8,
    gso_size: u16,
) -> (Header, Vec<u8>) {
    let mut frame = vec![2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2];
    let tcp_len = 20 + options_len + payload.len();
    if v6 {
        frame.extend([0x86, 0xdd, 0x60, 0, 0, 0]);
        frame.extend((tcp_len as u16).to_be_bytes());
        frame.extend([TCP, 64]);
        frame.extend([0xfd; 16]);
        frame.extend([0xfc; 16]);
    } else {
        frame.extend([0x08, 0x00, 0x45, 0]);
        frame.extend(((tcp_len + 20) as u16).to_be_bytes());
        frame.extend([0x12, 0x34, 0x40, 0, 64, TCP, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2]);
        let sum = Sum::default().add_bytes(&frame[ETH_HLEN..]).finish();
        write_bytes(&mut frame, ETH_HLEN + 10, &sum);
    }
    let transport = frame.len();
    frame.extend([0x1f, 0x90, 0xc0, 0x00, 0xff, 0xff, 0xf0, 0x00, 0, 0, 0, 9]);
    frame.extend([(((20 + options_len) / 4) << 4) as u8, flags, 0x01, 0xf6, 0, 0, 0, 0]);
    frame.extend((0..options_len).map(|n| n as u8 + 1));
    frame.extend(payload);
    let (source, target) = ip_addresses(&frame).unwrap();
    let partial = Sum::pseudo_header(source, target, TCP, tcp_len).fold();
    write_bytes(&mut frame, transport + tcp::CHECKSUM, &partial);
    let header = Header {
        flags: NEEDS_CSUM,
        gso: if v6 { Gso::Tcp6 } else { Gso::Tcp4 },
        hdr_len: (transport + 20 + options_len) as u16,
        gso_size,
        csum_start: transport as u16,
        csum_offset: tcp::CHECKSUM as u16,
    };
    (header, frame)
}

fn split(header: Header, frame: &[u8]) -> Vec<Vec<u8>> {
    let mut bytes = [&[0; HEADROOM], frame].concat();
    let mut segmenter = Segmenter::new(header, &mut bytes, HEADROOM).unwrap();
    let (count, max_len) = (segmenter.count(), segmenter.max_len());
    let mut frames = Vec::new();
    while let Some(segment) = segmenter.next_segment() {
        frames.push(segment[HEADROOM..].to_vec());
        // Simulate writing the VXLAN headers.
        segment[..HEADROOM].fill(0xff);
    }
    assert_eq!((frames.len(), frames[0].len()), (count, max_len));
    frames
}

/// Coalesces frames that have partial checksums.
fn coalesce<'a>(frames: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<(Header, Vec<u8>)> {
    coalesce_with(frames, |frame| {
        let start = Segment::parse(frame)?.tcp_start as u16;
        Some(PartialChecksum { start, offset: tcp::CHECKSUM as u16 })
    })
}

fn coalesce_with<'a>(
    frames: impl IntoIterator<Item = &'a Vec<u8>>,
    partial_checksum: impl Fn(&[u8]) -> Option<PartialChecksum>,
) -> Vec<(Header, Vec<u8>)> {
    let (mut coalescer, mut merged) = (Coalescer::default(), Vec::new());
    let mut out = |header: &Header, parts: &[&[u8]]| merged.push((*header, parts.concat()));
    frames.into_iter().for_each(|frame| coalescer.push((frame, partial_checksum(frame)), &mut out));
    coalescer.flush(&mut out);
    merged
}

/// Completes the checksum like the kernel does.
fn complete_checksum(frame: &mut [u8], PartialChecksum { start, offset }: PartialChecksum) {
    let sum = Sum::default().add_bytes(&frame[usize::from(start)..]).finish();
    write_bytes(frame, usize::from(start + offset), &sum);
}

fn with_checksums(frames: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut frames = frames.to_vec();
    for frame in &mut frames {
        let start = Segment::parse(frame).unwrap().tcp_start as u16;
        complete_checksum(frame, PartialChecksum { start, offset: tcp::CHECKSUM as u16 });
    }
    frames
}

fn has_valid_checksum(frame: &[u8]) -> bool {
    let segment = Segment::parse(frame).unwrap();
    let (source, target) = ip_addresses(frame).unwrap();
    let tcp = &frame[segment.tcp_start..segment.end];
    segment.end == frame.len()
        && Sum::pseudo_header(source, target, TCP, tcp.len()).add_bytes(tcp).is_valid()
}

proptest! {
    #[test]
    fn coalescing_reverses_segmentation(
        v6: bool, option_units in 0usize..10, length in 2000usize..60_000, size in 500u16..1400,
        push: bool,
    ) {
        let payload: Vec<u8> = (0..length).map(|n| ((n * 7) >> 3) as u8).collect();
        let flags = ACK | if push { PSH } else { 0 };
        let (header, frame) = superframe(v6, option_units * 4, &payload, flags, size);
        let frames = split(header, &frame);
        prop_assert_eq!(coalesce(&frames), vec![(header, frame.clone())]);
        let checksummed = with_checksums(&frames);
        prop_assert!(checksummed.iter().all(|f| has_valid_checksum(f)));
        prop_assert_eq!(coalesce_with(&checksummed, |_| None), vec![(header, frame)]);
    }

    #[test]
    fn never_coalesces_across_lost_or_reordered_segments(
        keep in proptest::collection::vec(any::<bool>(), 40), swap in 0usize..39,
    ) {
        let payload: Vec<u8> = (0..40 * 100).map(|n| (n / 100) as u8).collect();
        let (header, frame) = superframe(false, 12, &payload, ACK, 100);
        let mut frames = split(header, &frame);
        frames.swap(swap, swap + 1);
        let mut keep = keep.into_iter();
        frames.retain(|_| keep.next().unwrap());
        let resegmented: Vec<Vec<u8>> = coalesce(&frames)
            .iter()
            .flat_map(|(header, frame)| match header.gso {
                Gso::None => vec![frame.clone()],
                _ => split(*header, frame),
            })
            .collect();
        let sequence_and_payload =
            |f: &Vec<u8>| (sequence_number(f, &Segment::parse(f).unwrap()), f[66..].to_vec());
        prop_assert_eq!(
            resegmented.iter().map(sequence_and_payload).collect::<Vec<_>>(),
            frames.iter().map(sequence_and_payload).collect::<Vec<_>>()
        );
    }

    #[test]
    fn arbitrary_input_does_not_panic(
        bytes in proptest::collection::vec(any::<u8>(), 0..200), head: [u8; 10], v6: bool,
    ) {
        let mut frame = superframe(v6, 0, &[], ACK, 10).1;
        frame.extend(&bytes);
        for (index, byte) in bytes.iter().enumerate().take(20) {
            let offset = 12 + usize::from(*byte) % (frame.len() - 12);
            frame[offset] = bytes[bytes.len() - 1 - index];
        }
        for frame in [&frame, &bytes] {
            coalesce([frame]);
            coalesce_with([frame], |_| None);
            if let Some(header) = Header::parse(&head)
                && Segmenter::new(header, &mut frame.clone(), 0).is_some()
            {
                split(header, frame);
            }
        }
    }
}

/// The short final segment of a superframe can arrive alone if the earlier segments were lost or in
/// another batch. Merging it with the following segment would make the kernel compute incorrect
/// sequence numbers.
#[test]
fn short_segment_terminates_superframe() {
    let payload: Vec<u8> = (0..2 * 1000 + 300).map(|n| (n / 10) as u8).collect();
    let (header, frame) = superframe(false, 12, &payload, ACK, 1000);
    let mut frames = split(header, &frame);
    let first = sequence_number(&frames[0], &Segment::parse(&frames[0]).unwrap());
    let (_, mut next) = superframe(false, 12, &[7; 1000], ACK, 1000);
    write_bytes(&mut next, 34 + 4, &first.wrapping_add(2300).to_be_bytes());
    let next = split(Header { gso: Gso::None, ..header }, &next).remove(0);
    let last = frames.pop().unwrap();
    let merged = coalesce([&last, &next]);
    assert_eq!(merged.len(), 2, "a longer segment should not be merged after a shorter one");
    assert_eq!(merged[0].1, last);
    assert_eq!(
        sequence_number(&merged[0].1, &Segment::parse(&last).unwrap()),
        first.wrapping_add(2000)
    );
    assert_eq!(merged[1].1, next);
}

#[test]
fn invalid_checksum_is_passed_through() {
    let (header, frame) = superframe(false, 0, &[5; 2000], ACK, 1000);
    let mut frames = with_checksums(&split(header, &frame));
    frames[1][60] ^= 1;
    let merged = coalesce_with(&frames, |_| None);
    assert_eq!(merged.len(), 2);
    assert_eq!(merged[1], (Header::default(), frames[1].clone()));
}

#[test]
fn interleaved_flows_are_coalesced_in_order() {
    let (header, first) = superframe(false, 0, &[1; 3000], ACK, 1000);
    let (_, mut second) = superframe(false, 0, &[2; 3000], ACK, 1000);
    // The port does not affect the pseudo-header sum.
    second[35] = 0x91;
    let (a, b) = (split(header, &first), split(header, &second));
    let mixed: Vec<_> = a.iter().zip(&b).flat_map(|(a, b)| [a, b]).collect();
    assert_eq!(coalesce(mixed), vec![(header, first), (header, second)]);
}

#[test]
fn only_last_segment_has_fin_and_psh() {
    let (header, frame) = superframe(false, 0, &[1; 2500], ACK | PSH | 0x01, 1000);
    let flags: Vec<u8> = split(header, &frame).iter().map(|f| f[34 + 13]).collect();
    assert_eq!(flags, [ACK, ACK, ACK | PSH | 0x01]);
}

#[test]
fn udp_segments_have_own_lengths_and_checksums() {
    for v6 in [false, true] {
        let (mut header, mut frame) = superframe(v6, 0, &[], 0, 500);
        let transport = usize::from(header.csum_start);
        frame.truncate(transport);
        frame[if v6 { 20 } else { 23 }] = UDP;
        frame.extend([0x30, 0x39, 0, 53, 0, 0, 0, 0]);
        frame.extend([9; 1200]);
        (header.gso, header.csum_offset) = (Gso::Udp, 6);
        let mut frames = split(header, &frame);
        let lengths: Vec<u16> = frames.iter().map(|f| read_u16(f, transport + 4)).collect();
        assert_eq!(lengths, [508, 508, 208]);
        for frame in &mut frames {
            complete_checksum(frame, PartialChecksum { start: transport as u16, offset: 6 });
            let (source, target) = ip_addresses(frame).unwrap();
            let udp = &frame[transport..];
            assert!(Sum::pseudo_header(source, target, UDP, udp.len()).add_bytes(udp).is_valid());
        }
    }
}
