//! Cache for upstream DNS responses. Entries expire according to their TTL (RFC 1035 §3.2.1; RFC
//! 2308 for negative responses) and are shared by all containers on the node that use the same
//! upstream servers.
//!
//! Responses are stored in wire format, so records of any type are returned unchanged except for
//! the TTL. The caller provides the current time.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use parking_lot::Mutex;

use crate::handler::Transport;
use crate::message::{HEADER_BYTES, ID_BYTES, RecordFields, TRUNCATED_BIT, question, records};

/// Maximum number of entries. Limits memory usage to a few megabytes; the containers on a node
/// rarely query more than a thousand names.
const MAX_ENTRIES: usize = 4096;
/// Maximum size of a cached response in bytes. Larger responses are rare.
const MAX_REPLY_SIZE: usize = 4096;
/// Maximum lifetime of an entry, regardless of its TTL.
const MAX_AGE: Duration = Duration::from_secs(300);

/// Cache key. The query is stored without its ID and with a lowercased name. All other bytes are
/// significant because they may affect the response.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    upstreams: Arc<[SocketAddr]>,
    over_tcp: bool,
    query: Vec<u8>,
}

#[derive(Debug)]
struct Entry {
    reply: Vec<u8>,
    /// Offsets of the 4-byte TTL fields in `reply`.
    ttl_offsets: Vec<usize>,
    inserted_at: Instant,
    expires_at: Instant,
}

#[derive(Debug, Default)]
struct Table {
    entries: HashMap<Key, Entry>,
    /// Keys in insertion order.
    insertion_order: VecDeque<Key>,
}

/// DNS response cache. Clones share the same entries.
#[derive(Debug, Clone, Default)]
pub struct Cache(Arc<Mutex<Table>>);

impl Cache {
    /// Returns the cached response for `query` and `upstreams`, unless it has expired.
    pub fn get(
        &self,
        upstreams: &Arc<[SocketAddr]>,
        transport: Transport,
        query: &[u8],
        now: Instant,
    ) -> Option<Vec<u8>> {
        let key = Key::new(upstreams, transport, query)?;
        let table = self.0.lock();
        let entry = table.entries.get(&key).filter(|entry| now < entry.expires_at)?;
        let mut reply = entry.reply.clone();

        let age =
            u32::try_from(now.duration_since(entry.inserted_at).as_secs()).unwrap_or(u32::MAX);
        for &offset in &entry.ttl_offsets {
            let remaining = read_u32(&reply, offset)?.saturating_sub(age);
            reply[offset..offset + 4].copy_from_slice(&remaining.to_be_bytes());
        }

        // Copy the ID and the question from the current query. Some clients verify that the case of
        // the name is preserved.
        reply[..ID_BYTES].copy_from_slice(&query[..ID_BYTES]);
        let question_bytes = question(query)?;
        reply[HEADER_BYTES..HEADER_BYTES + question_bytes.len()].copy_from_slice(question_bytes);
        Some(reply)
    }

    /// Inserts `reply` if it is cacheable.
    pub fn put(
        &self,
        upstreams: &Arc<[SocketAddr]>,
        transport: Transport,
        query: &[u8],
        reply: &[u8],
        now: Instant,
    ) {
        let Some(key) = Key::new(upstreams, transport, query) else { return };
        let (Some(asked), Some(answered)) = (question(query), question(reply)) else { return };
        if !answered.eq_ignore_ascii_case(asked) {
            return;
        }
        let Some((ttl_offsets, lifetime)) = cache_lifetime(reply) else { return };

        let entry = Entry {
            reply: reply.to_vec(),
            ttl_offsets,
            inserted_at: now,
            expires_at: now + lifetime,
        };
        self.0.lock().insert(key, entry, now);
    }
}

impl Table {
    /// Inserts or replaces an entry. After inserting a new key, evicts the oldest entries while
    /// they are expired or the table is too large.
    fn insert(&mut self, key: Key, entry: Entry, now: Instant) {
        if self.entries.insert(key.clone(), entry).is_some() {
            return;
        }

        self.insertion_order.push_back(key);
        while let Some(oldest) = self.insertion_order.front() {
            let is_expired = self.entries.get(oldest).is_none_or(|entry| entry.expires_at <= now);
            if !is_expired && self.insertion_order.len() <= MAX_ENTRIES {
                break;
            }
            self.entries.remove(oldest);
            self.insertion_order.pop_front();
        }
    }
}

impl Key {
    /// Returns `None` unless the query contains a question.
    fn new(upstreams: &Arc<[SocketAddr]>, transport: Transport, query: &[u8]) -> Option<Self> {
        let question_len = question(query)?.len();
        let question_start = HEADER_BYTES - ID_BYTES;
        let mut query = query.get(ID_BYTES..)?.to_vec();
        query[question_start..question_start + question_len].make_ascii_lowercase();

        let over_tcp = transport == Transport::Tcp;
        Some(Self { upstreams: Arc::clone(upstreams), over_tcp, query })
    }
}

fn read_u32(message: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_be_bytes(message.get(offset..offset + 4)?.try_into().ok()?))
}

/// Returns the offsets of the TTL fields and the cache lifetime of a response, or `None` if it is
/// not cacheable.
fn cache_lifetime(reply: &[u8]) -> Option<(Vec<usize>, Duration)> {
    let code = reply.get(3)? & 0x0f;
    let is_cacheable = code == ResponseCode::NoError.low() || code == ResponseCode::NXDomain.low();
    if !is_cacheable || reply.len() > MAX_REPLY_SIZE || reply[2] & TRUNCATED_BIT != 0 {
        return None;
    }

    let mut ttl_offsets = Vec::new();
    let mut min_ttl: Option<u32> = None;
    let mut negative_ttl: Option<u32> = None;
    for RecordFields { record_type, ttl_offset, rdata } in records(reply)? {
        // OPT records use the TTL field for flags.
        if record_type == u16::from(RecordType::OPT) {
            continue;
        }

        let ttl = read_u32(reply, ttl_offset)?;
        ttl_offsets.push(ttl_offset);
        min_ttl = Some(min_ttl.unwrap_or(ttl).min(ttl));
        if record_type == u16::from(RecordType::SOA) {
            // The minimum is the last field of an SOA record.
            negative_ttl = read_u32(rdata, rdata.len().checked_sub(4)?);
        }
    }

    let mut seconds = min_ttl?;
    let has_answers = reply.get(6..8)? != [0, 0];
    if !has_answers || code == ResponseCode::NXDomain.low() {
        // The SOA minimum field limits the negative caching TTL.
        seconds = seconds.min(negative_ttl?);
    }

    let lifetime = Duration::from_secs(seconds.into()).min(MAX_AGE);
    (!lifetime.is_zero()).then_some((ttl_offsets, lifetime))
}

#[cfg(test)]
mod tests;
