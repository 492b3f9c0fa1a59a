//! Fast path for the most common queries: plain A and AAAA lookups without options. Skipping the
//! full decoder saves most of the resolver's user-space CPU time. Responses are byte-for-byte
//! identical to the slow path in [`handler`](mod@crate::handler).

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::RecordType;
use rand::Rng;

use super::{TTL_SECONDS, shuffle};
use crate::lookup::{LookupResult, lookup};
use crate::message::{HEADER_BYTES, ID_BYTES, RESPONSE_BIT, question};
use crate::zone::Zone;

/// Maximum UDP response size accepted by all clients (RFC 1035 §4.2.1). Larger responses use the
/// slow path.
const MAX_REPLY_SIZE: usize = 512;

/// Expected header section counts: one question and no records.
const SECTION_COUNTS: [u8; 8] = [0, 1, 0, 0, 0, 0, 0, 0];
const CLASS_IN: [u8; 2] = [0, 1];
/// RD flag in the third header byte. Queries with any other bit set in this byte use the slow path.
const RECURSION_DESIRED: u8 = 0x01;
/// RA flag in the fourth header byte.
const RECURSION_AVAILABLE: u8 = 0x80;
/// Compression pointer to the question name (RFC 1035 §4.1.4).
const QNAME_POINTER: [u8; 2] = [0xc0, HEADER_BYTES as u8];

/// Builds the response. Returns `None` if the query is not eligible for the fast path or the name
/// is unknown.
pub(crate) fn try_reply(query: &[u8], zones: &[Arc<Zone>], rng: &mut impl Rng) -> Option<Vec<u8>> {
    let (header, body) = query.split_first_chunk::<HEADER_BYTES>()?;
    let [_, _, flags, more_flags, section_counts @ ..] = *header;
    if flags & !RECURSION_DESIRED != 0 || more_flags != 0 || section_counts != SECTION_COUNTS {
        return None;
    }

    // Nothing may follow the question.
    let question = question(query).filter(|question| question.len() == body.len())?;
    let (labels_and_type, class) = question.split_last_chunk::<2>()?;
    let (labels, record_type) = labels_and_type.split_last_chunk::<2>()?;
    let kind = RecordType::from(u16::from_be_bytes(*record_type));
    if *class != CLASS_IN || !matches!(kind, RecordType::A | RecordType::AAAA) {
        return None;
    }

    let addresses = match lookup(zones, &decode_name(labels)?, kind) {
        LookupResult::NoData => Vec::new(),
        LookupResult::Addresses(mut list) => {
            shuffle(&mut list, rng);
            list
        }
        _ => return None,
    };
    let answer_count = u16::try_from(addresses.len()).ok()?;

    let mut reply = Vec::with_capacity(MAX_REPLY_SIZE);
    reply.extend_from_slice(&header[..ID_BYTES]);
    reply.extend_from_slice(&[RESPONSE_BIT | flags, RECURSION_AVAILABLE]);
    // The numbers of questions, answers, authority records and additional records.
    for count in [1, answer_count, 0, 0] {
        reply.extend_from_slice(&count.to_be_bytes());
    }

    reply.extend_from_slice(question);
    for address in addresses {
        match address {
            IpAddr::V4(address) => write_record(&mut reply, *record_type, &address.octets()),
            IpAddr::V6(address) => write_record(&mut reply, *record_type, &address.octets()),
        }
    }
    (reply.len() <= MAX_REPLY_SIZE).then_some(reply)
}

/// Decodes a name to its dotted form. Returns `None` if a label contains characters that require
/// escaping.
fn decode_name(labels: &[u8]) -> Option<String> {
    let mut name = String::with_capacity(labels.len());
    let mut rest = labels;
    while let [length, after @ ..] = rest
        && *length > 0
    {
        let (label, next) = after.split_at_checked(usize::from(*length))?;
        if !label.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_')) {
            return None;
        }

        name.extend(label.iter().map(|b| char::from(*b)));
        name.push('.');
        rest = next;
    }
    (!name.is_empty()).then_some(name)
}

fn write_record(reply: &mut Vec<u8>, record_type: [u8; 2], data: &[u8]) {
    reply.extend_from_slice(&QNAME_POINTER);
    reply.extend_from_slice(&record_type);
    reply.extend_from_slice(&CLASS_IN);
    reply.extend_from_slice(&TTL_SECONDS.to_be_bytes());
    reply.extend_from_slice(&(data.len() as u16).to_be_bytes());
    reply.extend_from_slice(data);
}
