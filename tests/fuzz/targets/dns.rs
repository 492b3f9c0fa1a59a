//! Fuzzes the DNS server and its cache. Any query yields a well-formed reply or none, and upstream
//! replies are arbitrary too. Input layout: transport flag, query length, query, upstream reply.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, ResponseCode};
use rand::SeedableRng;
use rand::rngs::StdRng;
use swarm_dns::handler::{Decision, Transport, error_response, handle_query};
use swarm_dns::{Cache, Zone};

/// Maximum size of a UDP reply in bytes.
const MAX_UDP_SIZE: usize = 1232;

static ZONES: LazyLock<Vec<Arc<Zone>>> = LazyLock::new(|| {
    let mut zone = Zone::new("Shop_Front");
    for n in 1..=100 {
        zone.insert("tasks.web", IpAddr::from([10, 0, 1, n]));
        zone.insert_srv("_http._tcp.web", &format!("web.{n}.{}", "a".repeat(25)), 80);
        zone.insert_reverse(IpAddr::from([10, 0, 1, n]), &format!("web.{n}.abc"));
    }
    zone.insert("web", IpAddr::from([10, 0, 1, 200]));
    zone.insert("web", "fd00::6".parse().expect("invalid address"));
    zone.insert_subnet("10.0.1.0/24".parse().expect("invalid subnet"));
    vec![Arc::new(zone), Arc::new(Zone::new("back.eu"))]
});
static SERVERS: LazyLock<Arc<[SocketAddr]>> =
    LazyLock::new(|| Arc::new([SocketAddr::from(([192, 0, 2, 53], 53))]));

/// Checks one input, and panics on a violation.
pub fn check(input: &[u8]) {
    let [flags, high, low, rest @ ..] = input else { return };
    let length = usize::from(u16::from_be_bytes([*high, *low])).min(rest.len());
    let (query, upstream) = rest.split_at(length);

    let (transport, max_len) = match flags & 1 {
        0 => (Transport::Udp, MAX_UDP_SIZE),
        _ => (Transport::Tcp, usize::from(u16::MAX)),
    };

    let mut random = StdRng::seed_from_u64(1);
    if let Decision::Reply(reply) =
        handle_query(query, transport, &ZONES, flags >> 1 & 1, &mut random)
    {
        // The first two bytes are the ID, which a reply must repeat.
        assert!(reply.len() <= max_len && reply[..2] == query[..2]);
        Message::from_vec(&reply).expect("reply should be well-formed");
    }

    let _ = error_response(query, ResponseCode::ServFail);
    let cache = Cache::default();
    let now = Instant::now();
    cache.put(&SERVERS, transport, query, upstream, now);
    if let Some(cached) = cache.get(&SERVERS, transport, query, now + Duration::from_millis(1)) {
        assert!(cached.len() == upstream.len() && cached[..2] == query[..2]);
    }
}
