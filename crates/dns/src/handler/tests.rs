//! Wire-format tests for query handling.

use std::collections::HashSet;

use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::*;

fn zones(task_count: u8) -> Vec<Arc<Zone>> {
    let mut zone = Zone::new("front");
    zone.insert("web", IpAddr::from([10, 0, 0, 2]));
    zone.insert_reverse(IpAddr::from([10, 0, 0, 2]), "web.1.abc");
    for n in 0..task_count {
        zone.insert("tasks.web", IpAddr::from([10, 0, 1, n]));
    }
    vec![Arc::new(zone)]
}

fn query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(77, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

fn rng() -> SmallRng {
    SmallRng::seed_from_u64(1)
}

fn send_query(message: &Message, transport: Transport, task_count: u8) -> (Message, usize) {
    let bytes = message.to_vec().unwrap();
    match handle_query(&bytes, transport, &zones(task_count), 0, &mut rng()) {
        Decision::Reply(reply) => (Message::from_vec(&reply).unwrap(), reply.len()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn reply_echoes_id_and_question_and_sets_ra() {
    let (reply, _) = send_query(&query("WeB.", RecordType::A), Transport::Udp, 0);
    assert_eq!(reply.metadata.id, 77);
    assert_eq!(reply.metadata.message_type, MessageType::Response);
    assert!(reply.metadata.recursion_desired && reply.metadata.recursion_available);
    assert_eq!(reply.queries[0].name().to_ascii(), "WeB.");
    assert_eq!(reply.answers.len(), 1);
    assert_eq!(reply.answers[0].ttl, TTL_SECONDS);
    assert_eq!(reply.answers[0].data, RData::A(A::new(10, 0, 0, 2)));
}

#[test]
fn aaaa_query_for_ipv4_name_returns_nodata() {
    let (reply, _) = send_query(&query("web.", RecordType::AAAA), Transport::Udp, 0);
    assert_eq!(reply.metadata.response_code, ResponseCode::NoError);
    assert!(reply.answers.is_empty());
}

#[test]
fn srv_reply_includes_target_address() {
    let mut zone = Zone::clone(&zones(0)[0]);
    zone.insert_srv("_http._tcp.web", "web", 8080);
    let query = query("_http._tcp.web.", RecordType::SRV).to_vec().unwrap();
    let reply = handle_query(&query, Transport::Udp, &[Arc::new(zone)], 0, &mut rng());
    let Decision::Reply(reply) = reply else { panic!("{reply:?}") };
    let reply = Message::from_vec(&reply).unwrap();
    let host = Name::from_ascii("web.front.").unwrap();
    assert_eq!(reply.answers[0].data, RData::SRV(SRV::new(0, 0, 8080, host.clone())));
    assert_eq!(reply.additionals[0].name, host);
    assert_eq!(reply.additionals[0].data, RData::A(A::new(10, 0, 0, 2)));
}

#[test]
fn ptr_query_returns_task_name() {
    let (reply, _) =
        send_query(&query("2.0.0.10.in-addr.arpa.", RecordType::PTR), Transport::Udp, 0);
    assert_eq!(reply.answers[0].data.to_string(), "web.1.abc.front.");
}

#[test]
fn truncates_udp_replies_but_not_tcp() {
    let plain = query("tasks.web.", RecordType::A);
    let (reply, size) = send_query(&plain, Transport::Udp, 200);
    assert!(reply.metadata.truncation && size <= 512, "{size}");
    assert!(reply.answers.len() > 20, "{}", reply.answers.len());

    let mut large = plain.clone();
    large.set_edns(Edns::new());
    large.edns.as_mut().unwrap().set_max_payload(4096);
    let (reply, size) = send_query(&large, Transport::Udp, 60);
    assert!(!reply.metadata.truncation && size > 512 && size <= 1232, "{size}");
    assert_eq!(reply.answers.len(), 60);
    assert!(reply.edns.is_some());

    let (reply, _) = send_query(&plain, Transport::Tcp, 200);
    assert!(!reply.metadata.truncation);
    assert_eq!(reply.answers.len(), 200);
}

#[test]
fn shuffles_addresses() {
    let (bytes, zones, mut rng) =
        (query("tasks.web.", RecordType::A).to_vec().unwrap(), zones(5), rng());
    let mut first_addresses = HashSet::new();
    for _ in 0..100 {
        let Decision::Reply(reply) = handle_query(&bytes, Transport::Udp, &zones, 0, &mut rng)
        else {
            panic!("expected a reply")
        };
        let reply = Message::from_vec(&reply).unwrap();
        assert_eq!(reply.answers.len(), 5);
        first_addresses.insert(reply.answers[0].data.to_string());
    }
    assert_eq!(first_addresses.len(), 5);
}

#[test]
fn forwards_unknown_names_unless_ndots_applies() {
    let bytes = query("other.", RecordType::A).to_vec().unwrap();
    assert_eq!(handle_query(&bytes, Transport::Udp, &zones(0), 0, &mut rng()), Decision::Forward);
    let Decision::Reply(reply) = handle_query(&bytes, Transport::Udp, &zones(0), 1, &mut rng())
    else {
        panic!("expected a reply")
    };
    let reply = Message::from_vec(&reply).unwrap();
    assert_eq!(reply.metadata.response_code, ResponseCode::NXDomain);
    let bytes = query("a.example.", RecordType::A).to_vec().unwrap();
    assert_eq!(handle_query(&bytes, Transport::Udp, &zones(0), 1, &mut rng()), Decision::Forward);
}

#[test]
fn drops_non_queries_and_rejects_malformed_queries() {
    let mut response = query("web.", RecordType::A);
    response.metadata.message_type = MessageType::Response;
    let bytes = response.to_vec().unwrap();
    assert_eq!(handle_query(&bytes, Transport::Udp, &zones(0), 0, &mut rng()), Decision::Drop);
    assert_eq!(handle_query(b"noise", Transport::Udp, &zones(0), 0, &mut rng()), Decision::Drop);

    let mut incomplete = query("web.", RecordType::A).to_vec().unwrap();
    incomplete.truncate(15);
    let Decision::Reply(reply) =
        handle_query(&incomplete, Transport::Udp, &zones(0), 0, &mut rng())
    else {
        panic!("expected an error reply")
    };
    let reply = Message::from_vec(&reply).unwrap();
    assert_eq!((reply.metadata.id, reply.metadata.response_code), (77, ResponseCode::FormErr));

    let mut update = query("web.", RecordType::A);
    update.metadata.op_code = OpCode::Update;
    let (reply, _) = send_query(&update, Transport::Udp, 0);
    assert_eq!(reply.metadata.response_code, ResponseCode::NotImp);
}

#[test]
fn fast_path_matches_slow_path() {
    let mut zone = Zone::clone(&zones(40)[0]);
    for (name, address) in [("both", "10.0.0.9"), ("both", "fd00::9"), ("a.b", "10.0.0.8")] {
        zone.insert(name, address.parse().unwrap());
    }
    zone.reserve_name("soon");
    for n in 0..3 {
        zone.insert("few", IpAddr::from([10, 0, 2, n]));
    }
    let zones = [Arc::new(zone)];
    let names =
        "web. WeB. web.front. both. soon. few. a.b. tasks.web. unknown. a\\.b. . example.org.";
    let mut fast_path_hits = 0;
    for name in names.split(' ') {
        for kind in [RecordType::A, RecordType::AAAA, RecordType::MX, RecordType::ANY] {
            let plain = query(name, kind);
            let mut without_recursion = plain.clone();
            without_recursion.metadata.recursion_desired = false;
            let mut checking_disabled = plain.clone();
            checking_disabled.metadata.checking_disabled = true;
            for message in [plain, without_recursion, checking_disabled] {
                let bytes = message.to_vec().unwrap();
                let expected = handle_query_slow(&bytes, Transport::Udp, &zones, 0, &mut rng());
                if let Some(reply) = fast_path::try_reply(&bytes, &zones, &mut rng()) {
                    fast_path_hits += 1;
                    assert_eq!(Decision::Reply(reply), expected, "{name} {kind}");
                }
            }
        }
    }
    // The fast path handles 7 names with 2 record types (A and AAAA), each with and without RD. For
    // `tasks.web`, it handles only the 2 AAAA queries, because the A records do not fit in the
    // response.
    assert_eq!(fast_path_hits, 7 * 2 * 2 + 2);
}

#[test]
fn fast_path_matches_slow_path_on_corrupt_queries() {
    let (zones, bytes) = (zones(2), query("tasks.web.", RecordType::A).to_vec().unwrap());
    let assert_consistent = |bytes: &[u8]| {
        let fast = fast_path::try_reply(bytes, &zones, &mut rng()).map(Decision::Reply);
        let full = handle_query_slow(bytes, Transport::Udp, &zones, 0, &mut rng());
        assert!(fast.is_none_or(|fast| fast == full), "{bytes:?}");
    };
    for length in 0..bytes.len() {
        assert_consistent(&bytes[..length]);
    }
    for offset in 0..bytes.len() {
        for value in 0..=u8::MAX {
            let mut corrupted = bytes.clone();
            corrupted[offset] = value;
            assert_consistent(&corrupted);
        }
    }
}
