//! Decodes DNS queries and encodes responses from the local zones. Performs no I/O; the caller
//! provides the random number generator.

mod fast_path;

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinEncodable, BinEncoder};
use rand::seq::SliceRandom;
use rand::{Rng, RngExt};

use crate::lookup::{LookupResult, SrvTarget, lookup};
use crate::message::{HEADER_BYTES, RESPONSE_BIT, TRUNCATED_BIT};
use crate::zone::{TTL_SECONDS, Zone};

/// Maximum UDP response size in bytes, even if the client advertises a larger size. Avoids IP
/// fragmentation on any network.
const MAX_UDP_PAYLOAD: u16 = 1232;

/// Transport protocol of a query. Determines the maximum response size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// Responses are truncated to the client's EDNS payload size, or to 512 bytes without EDNS.
    Udp,
    /// Responses are limited to 65,535 bytes.
    Tcp,
}

/// Action to take for an incoming message.
#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    /// Send the encoded response.
    Reply(Vec<u8>),
    /// Forward the query to upstream servers.
    Forward,
    /// Discard the message because it is not a query. Replying to a response could cause a loop.
    Drop,
}

/// Resolves a query against the local zones.
///
/// `ndots` is the container's resolver option. If it is nonzero, unknown single-label names return
/// `NXDOMAIN` instead of being forwarded, so that the client falls back to its search domains.
pub fn handle_query(
    query: &[u8],
    transport: Transport,
    zones: &[Arc<Zone>],
    ndots: u8,
    rng: &mut impl Rng,
) -> Decision {
    if let Some(reply) = fast_path::try_reply(query, zones, rng) {
        return Decision::Reply(reply);
    }
    handle_query_slow(query, transport, zones, ndots, rng)
}

/// Fully decodes and resolves a query that the fast path does not handle.
fn handle_query_slow(
    query: &[u8],
    transport: Transport,
    zones: &[Arc<Zone>],
    ndots: u8,
    rng: &mut impl Rng,
) -> Decision {
    let request = match Message::from_bytes(query) {
        Ok(request) if request.metadata.message_type == MessageType::Query => request,
        Ok(_) => return Decision::Drop,
        Err(_) => {
            return error_response(query, ResponseCode::FormErr)
                .map_or(Decision::Drop, Decision::Reply);
        }
    };

    let Some(resolved) = resolve(&request, zones, ndots, rng) else { return Decision::Forward };
    let max_bytes = match transport {
        Transport::Udp => request.max_payload().min(MAX_UDP_PAYLOAD),
        Transport::Tcp => u16::MAX,
    };
    encode_response(&request, resolved, max_bytes).map_or(Decision::Drop, Decision::Reply)
}

/// Builds a response that contains only an error code (`SERVFAIL`, `REFUSED`, `FORMERR`). Returns
/// `None` if the query header is incomplete.
pub fn error_response(query: &[u8], code: ResponseCode) -> Option<Vec<u8>> {
    if let Ok(request) = Message::from_bytes(query) {
        return encode_response(&request, code.into(), u16::MAX);
    }

    let header = query.get(..HEADER_BYTES)?;
    if header[2] & RESPONSE_BIT != 0 {
        return None;
    }

    let mut reply =
        Message::error_msg(u16::from_be_bytes([header[0], header[1]]), OpCode::Query, code);
    reply.metadata.recursion_available = true;
    reply.to_vec().ok()
}

/// Replaces a response that exceeds the client's size limit with an empty response that has the TC
/// bit set, so that the client retries over TCP.
pub(crate) fn truncate_to_client_limit(
    reply: Vec<u8>,
    query: &[u8],
    transport: Transport,
) -> Option<Vec<u8>> {
    let limit = match Message::from_bytes(query) {
        Ok(request) if transport == Transport::Udp => usize::from(request.max_payload()),
        _ => usize::from(u16::MAX),
    };

    if reply.len() <= limit {
        return Some(reply);
    }
    let mut truncated = error_response(query, ResponseCode::NoError)?;
    truncated[2] |= TRUNCATED_BIT;
    Some(truncated)
}

/// Response code and record sections of a response.
struct Resolution {
    code: ResponseCode,
    answers: Vec<Record>,
    additionals: Vec<Record>,
}

impl From<ResponseCode> for Resolution {
    fn from(code: ResponseCode) -> Self {
        Self { code, answers: Vec::new(), additionals: Vec::new() }
    }
}

impl From<Vec<Record>> for Resolution {
    fn from(answers: Vec<Record>) -> Self {
        Self { code: ResponseCode::NoError, answers, additionals: Vec::new() }
    }
}

/// Resolves `request` from the local zones. Returns `None` if the query must be forwarded.
fn resolve(
    request: &Message,
    zones: &[Arc<Zone>],
    ndots: u8,
    rng: &mut impl Rng,
) -> Option<Resolution> {
    if request.metadata.op_code != OpCode::Query {
        return Some(ResponseCode::NotImp.into());
    }
    let [question] = request.queries.as_slice() else {
        return Some(ResponseCode::FormErr.into());
    };
    if question.query_class() != DNSClass::IN {
        return None;
    }

    let name = question.name().to_ascii();
    let resolution = match lookup(zones, &name, question.query_type()) {
        LookupResult::Unknown if ndots > 0 && is_single_label_address_query(question) => {
            ResponseCode::NXDomain.into()
        }
        LookupResult::Unknown => return None,
        LookupResult::NxDomain => ResponseCode::NXDomain.into(),
        LookupResult::NoData => ResponseCode::NoError.into(),
        LookupResult::Ptr(target) => ptr_records(question, &target).into(),
        LookupResult::Srv(targets) => srv_records(question, targets, rng),
        LookupResult::Addresses(mut addresses) => {
            shuffle(&mut addresses, rng);
            let records =
                addresses.into_iter().map(|address| address_record(question.name(), address));
            records.collect::<Vec<_>>().into()
        }
    };
    Some(resolution)
}

fn is_single_label_address_query(question: &Query) -> bool {
    question.name().num_labels() == 1
        && matches!(question.query_type(), RecordType::A | RecordType::AAAA)
}

/// Randomizes the record order to spread load across tasks, because most clients use the first
/// address.
fn shuffle<T>(list: &mut [T], rng: &mut impl Rng) {
    match list {
        [] | [_] => {}
        [a, b] => {
            if rng.random() {
                std::mem::swap(a, b);
            }
        }
        _ => list.shuffle(rng),
    }
}

fn address_record(name: &Name, address: IpAddr) -> Record {
    let data = match address {
        IpAddr::V4(v4) => RData::A(A(v4)),
        IpAddr::V6(v6) => RData::AAAA(AAAA(v6)),
    };
    Record::from_rdata(name.clone(), TTL_SECONDS, data)
}

/// Parses a fully qualified name. Returns `None` if the task or network name is not a valid domain
/// name.
fn parse_fqdn(text: &str) -> Option<Name> {
    let mut name = Name::from_ascii(text).ok()?;
    name.set_fqdn(true);
    Some(name)
}

fn ptr_records(question: &Query, target: &str) -> Vec<Record> {
    let Some(target) = parse_fqdn(target) else { return Vec::new() };
    vec![Record::from_rdata(question.name().clone(), TTL_SECONDS, RData::PTR(PTR(target)))]
}

/// Builds SRV records with equal priority and weight. Target addresses are included in the
/// additional section to avoid a second query.
fn srv_records(question: &Query, mut targets: Vec<SrvTarget>, rng: &mut impl Rng) -> Resolution {
    shuffle(&mut targets, rng);

    let mut resolved = Resolution::from(ResponseCode::NoError);
    for target in targets {
        let Some(host) = parse_fqdn(&target.host) else { continue };
        for &address in &target.addresses {
            resolved.additionals.push(address_record(&host, address));
        }

        let data = RData::SRV(SRV::new(0, 0, target.port, host));
        resolved.answers.push(Record::from_rdata(question.name().clone(), TTL_SECONDS, data));
    }
    resolved
}

fn encode_response(request: &Message, resolved: Resolution, max_bytes: u16) -> Option<Vec<u8>> {
    let mut reply = Message::response(request.metadata.id, request.metadata.op_code);
    reply.metadata = Metadata::response_from_request(&request.metadata);
    reply.metadata.recursion_available = true;
    reply.metadata.response_code = resolved.code;
    reply.queries = request.queries.clone();
    reply.answers = resolved.answers;
    reply.additionals = resolved.additionals;

    if request.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_UDP_PAYLOAD);
        reply.edns = Some(edns);
    }

    let mut bytes = Vec::with_capacity(128);
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(max_bytes);
    reply.emit(&mut encoder).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests;
