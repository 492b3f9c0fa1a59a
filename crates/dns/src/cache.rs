//! A cache of the replies of upstream servers. They are valid as long as they say (RFC 1035 §3.2.1, and RFC 2308 for names that
//! do not exist), and shared by the containers of a node that use the same servers.
//!
//! It works on the bytes of messages, so a record of any type is returned as it was, except for its time to live. Pure: the
//! time is passed in.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use parking_lot::Mutex;

use crate::handler::Transport;
use crate::message::{HEADER_BYTES, RecordFields, TRUNCATED_BIT, question, records};

/// Most replies. They take some megabytes, and the containers of a node rarely use a thousand names.
const MAX_ENTRIES: usize = 4096;
/// Size of the largest reply that is cached. Larger ones are rare.
const MAX_REPLY_SIZE: usize = 4096;
/// How long a reply is valid at most, whatever it says.
const MAX_AGE: Duration = Duration::from_secs(300);

/// The key of a reply. The query lacks its id, and its name is in lower case. Everything else counts, as it may influence the
/// reply.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    upstreams: Arc<[SocketAddr]>,
    over_tcp: bool,
    query: Vec<u8>,
}

#[derive(Debug)]
struct Entry {
    reply: Vec<u8>,
    /// Offsets of the times to live in the reply, which have four bytes each.
    ttls: Vec<usize>,
    inserted_at: Instant,
    expires_at: Instant,
}

#[derive(Debug, Default)]
struct Table {
    entries: HashMap<Key, Entry>,
    /// The keys in the order in which they were added.
    order: VecDeque<Key>,
}

/// The cache. Clones share the replies.
#[derive(Debug, Clone, Default)]
pub struct Cache(Arc<Mutex<Table>>);

impl Cache {
    /// The reply of these servers to the query, if there is one that is still valid.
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
        for offset in &entry.ttls {
            let remaining = read_u32(&reply, *offset)?.saturating_sub(age);
            reply[*offset..*offset + 4].copy_from_slice(&remaining.to_be_bytes());
        }
        // The reply gets the id and the name of this query: some clients check that the name has the same case.
        reply[..2].copy_from_slice(&query[..2]);
        let name = question(query)?;
        reply[HEADER_BYTES..HEADER_BYTES + name.len()].copy_from_slice(name);
        Some(reply)
    }

    /// Adds a reply to the query, if it may be cached.
    pub fn put(
        &self,
        upstreams: &Arc<[SocketAddr]>,
        transport: Transport,
        query: &[u8],
        reply: &[u8],
        now: Instant,
    ) {
        let Some(key) = Key::new(upstreams, transport, query) else { return };
        let same_question = question(reply)
            .is_some_and(|echoed| question(query).is_some_and(|q| echoed.eq_ignore_ascii_case(q)));
        let Some((ttls, validity)) = cache_lifetime(reply).filter(|_| same_question) else {
            return;
        };
        let entry =
            Entry { reply: reply.to_vec(), ttls, inserted_at: now, expires_at: now + validity };
        self.0.lock().insert(key, entry, now);
    }
}

impl Table {
    fn insert(&mut self, key: Key, entry: Entry, now: Instant) {
        if self.entries.insert(key.clone(), entry).is_some() {
            return;
        }
        self.order.push_back(key);
        while let Some(oldest) = self.order.front() {
            let stale = self.entries.get(oldest).is_none_or(|entry| entry.expires_at <= now);
            if !stale && self.order.len() <= MAX_ENTRIES {
                break;
            }
            self.entries.remove(oldest);
            self.order.pop_front();
        }
    }
}

impl Key {
    /// None unless the query has one question.
    fn new(upstreams: &Arc<[SocketAddr]>, transport: Transport, query: &[u8]) -> Option<Self> {
        let question_len = question(query)?.len();
        let mut query = query.get(2..)?.to_vec();
        query[HEADER_BYTES - 2..HEADER_BYTES - 2 + question_len].make_ascii_lowercase();
        let over_tcp = transport == Transport::Tcp;
        Some(Self { upstreams: Arc::clone(upstreams), over_tcp, query })
    }
}

fn read_u32(message: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_be_bytes(message.get(offset..offset + 4)?.try_into().ok()?))
}

/// The offsets of a reply's times to live, and how long it is valid. None if it must not be cached.
fn cache_lifetime(reply: &[u8]) -> Option<(Vec<usize>, Duration)> {
    let code = reply.get(3)? & 0x0f;
    let is_cacheable = code == ResponseCode::NoError.low() || code == ResponseCode::NXDomain.low();
    if !is_cacheable || reply.len() > MAX_REPLY_SIZE || reply[2] & TRUNCATED_BIT != 0 {
        return None;
    }
    let has_answers = reply.get(6..8)? != [0, 0];
    let mut ttls = Vec::new();
    let mut min_ttl: Option<u32> = None;
    let mut negative_ttl: Option<u32> = None;
    for record in records(reply)? {
        let RecordFields { kind, ttl_offset, rdata } = record;
        // This record has flags in the place of the time to live.
        if kind == u16::from(RecordType::OPT) {
            continue;
        }
        let ttl = read_u32(reply, ttl_offset)?;
        ttls.push(ttl_offset);
        min_ttl = Some(min_ttl.map_or(ttl, |s| s.min(ttl)));
        if kind == u16::from(RecordType::SOA) {
            negative_ttl = read_u32(rdata, rdata.len().checked_sub(4)?);
        }
    }
    let mut seconds = min_ttl?;
    if !has_answers || code == ResponseCode::NXDomain.low() {
        // The zone's SOA record says how long the name does not exist.
        seconds = seconds.min(negative_ttl?);
    }
    let validity = Duration::from_secs(seconds.into()).min(MAX_AGE);
    (!validity.is_zero()).then_some((ttls, validity))
}

#[cfg(test)]
mod tests;
