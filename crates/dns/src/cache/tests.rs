//! Cache tests using synthetic upstream responses and a simulated clock.

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::{A, SOA};
use hickory_proto::rr::{Name, RData, Record};

use super::*;

fn name(text: &str) -> Name {
    Name::from_ascii(text).unwrap()
}

fn query(id: u16, qname: &str) -> Vec<u8> {
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(name(qname), RecordType::A));
    message.to_vec().unwrap()
}

fn reply(query: &[u8], code: ResponseCode, records: Vec<Record>, soa: Option<Record>) -> Vec<u8> {
    let mut reply = Message::from_vec(query).unwrap().into_response();
    reply.metadata.response_code = code;
    reply.answers = records;
    reply.authorities = soa.into_iter().collect();
    reply.to_vec().unwrap()
}

fn a_record(ttl: u32) -> Record {
    Record::from_rdata(name("example.com."), ttl, RData::A(A::new(192, 0, 2, 1)))
}

fn soa(ttl: u32, minimum: u32) -> Record {
    let soa = SOA::new(name("ns.example.com."), name("hm.example.com."), 1, 2, 3, 4, minimum);
    Record::from_rdata(name("com."), ttl, RData::SOA(soa))
}

struct Fixture {
    cache: Cache,
    upstreams: Arc<[SocketAddr]>,
    start: Instant,
}

impl Fixture {
    fn new() -> Self {
        let upstreams = Arc::from(["192.0.2.53:53".parse().unwrap()]);
        Self { cache: Cache::default(), upstreams, start: Instant::now() }
    }

    fn put(&self, query: &[u8], reply: &[u8]) {
        self.cache.put(&self.upstreams, Transport::Udp, query, reply, self.start);
    }

    fn get(&self, query: &[u8], seconds: u64) -> Option<Message> {
        let now = self.start + Duration::from_secs(seconds);
        let reply = self.cache.get(&self.upstreams, Transport::Udp, query, now)?;
        Some(Message::from_vec(&reply).unwrap())
    }
}

#[test]
fn hit_rewrites_id_case_and_ttl_until_expiry() {
    let fixture = Fixture::new();
    let request = query(1, "Example.com.");
    fixture.put(
        &request,
        &reply(&request, ResponseCode::NoError, vec![a_record(60), a_record(30)], None),
    );
    let cached = fixture.get(&query(2, "eXample.com."), 10).unwrap();
    assert_eq!(cached.metadata.id, 2);
    assert_eq!(cached.queries[0].name().to_ascii(), "eXample.com.");
    assert_eq!(cached.answers.iter().map(|r| r.ttl).collect::<Vec<_>>(), [50, 20]);
    assert!(fixture.get(&request, 29).is_some());
    assert!(fixture.get(&request, 30).is_none());
}

#[test]
fn negative_entries_use_soa_minimum_ttl() {
    let fixture = Fixture::new();
    let request = query(1, "no.example.com.");
    fixture.put(&request, &reply(&request, ResponseCode::NXDomain, Vec::new(), Some(soa(900, 20))));
    let cached = fixture.get(&request, 19).unwrap();
    assert_eq!(cached.metadata.response_code, ResponseCode::NXDomain);
    assert!(fixture.get(&request, 20).is_none());
    let without_soa = query(1, "silent.example.com.");
    fixture.put(&without_soa, &reply(&without_soa, ResponseCode::NXDomain, Vec::new(), None));
    assert!(
        fixture.get(&without_soa, 0).is_none(),
        "negative reply without SOA should not be cached"
    );
}

#[test]
fn skips_failed_truncated_and_mismatched_replies() {
    let fixture = Fixture::new();
    let request = query(1, "example.com.");
    fixture.put(&request, &reply(&request, ResponseCode::ServFail, vec![a_record(60)], None));
    assert!(fixture.get(&request, 0).is_none());
    let mut truncated = reply(&request, ResponseCode::NoError, vec![a_record(60)], None);
    truncated[2] |= TRUNCATED_BIT;
    fixture.put(&request, &truncated);
    assert!(fixture.get(&request, 0).is_none());
    let other = query(1, "example.org.");
    fixture.put(&request, &reply(&other, ResponseCode::NoError, vec![a_record(60)], None));
    assert!(fixture.get(&request, 0).is_none());
    fixture.put(&request, &reply(&request, ResponseCode::NoError, vec![a_record(0)], None));
    assert!(fixture.get(&request, 0).is_none(), "reply with zero TTL should not be cached");
    for malformed in [&b""[..], &[0; 12], &request[..20]] {
        fixture.put(&request, malformed);
        fixture.put(malformed, &request);
        assert!(fixture.get(malformed, 0).is_none());
    }
}

#[test]
fn entries_are_keyed_by_upstreams_and_transport() {
    let fixture = Fixture::new();
    let request = query(1, "example.com.");
    fixture.put(&request, &reply(&request, ResponseCode::NoError, vec![a_record(60)], None));
    let tcp = fixture.cache.get(&fixture.upstreams, Transport::Tcp, &request, fixture.start);
    assert!(tcp.is_none());
    let other_upstreams: Arc<[SocketAddr]> = Arc::from(["192.0.2.54:53".parse().unwrap()]);
    assert!(fixture.cache.get(&other_upstreams, Transport::Udp, &request, fixture.start).is_none());
}

#[test]
fn enforces_max_age_and_evicts_oldest_entry() {
    let fixture = Fixture::new();
    let request = query(1, "example.com.");
    fixture.put(&request, &reply(&request, ResponseCode::NoError, vec![a_record(86_400)], None));
    assert!(fixture.get(&request, 299).is_some());
    assert!(fixture.get(&request, 300).is_none());
    for n in 0..MAX_ENTRIES {
        let request = query(1, &format!("n{n}.example.com."));
        fixture.put(&request, &reply(&request, ResponseCode::NoError, vec![a_record(60)], None));
    }
    assert!(fixture.get(&request, 0).is_none(), "oldest entry should be evicted");
    assert!(fixture.get(&query(1, "n0.example.com."), 0).is_some());
    assert_eq!(fixture.cache.0.lock().entries.len(), MAX_ENTRIES);
    assert_eq!(fixture.cache.0.lock().insertion_order.len(), MAX_ENTRIES);
}
