//! Looks up a name in the zones of a container's networks. Pure.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::{Name, RecordType};

use crate::zone::{Server, Zone};

/// The answer to one query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// Addresses of the queried family, at least one.
    Addresses(Vec<IpAddr>),
    /// The name of an address, as `<name>.<network>`.
    Pointer(String),
    /// The targets of an SRV query, at least one.
    Servers(Vec<SrvTarget>),
    /// The name exists, but has no records of the queried type. Such queries are not forwarded: AAAA queries for services
    /// without IPv6 would all go to upstream servers.
    Empty,
    /// The name does not exist, and belongs to the cluster: it is not forwarded.
    Denied,
    /// The name does not belong to the cluster.
    Unknown,
}

/// A host and port of a service, as an SRV record has them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SrvTarget {
    /// `<name>.<network>`.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The addresses of `host`.
    pub addresses: Vec<IpAddr>,
}

/// Looks up `name`, which may have any case and a final dot.
///
/// The whole name is looked up in all zones first. Then `a.b.c` is looked up as `a.b` in the network `c`, and as `a` in the
/// network `b.c`: names of services and of networks may have dots. SRV queries have the form `_port._protocol.<name>`.
pub fn lookup(zones: &[Arc<Zone>], name: &str, kind: RecordType) -> Answer {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    if kind == RecordType::PTR {
        return pointer(zones, &name);
    }
    if name.starts_with('_') {
        return servers(zones, &name, kind);
    }
    match addresses(zones, &name) {
        None => Answer::Unknown,
        Some(addresses) => {
            let wanted: Vec<IpAddr> =
                addresses.iter().copied().filter(|a| is_of(kind, *a)).collect();
            if wanted.is_empty() { Answer::Empty } else { Answer::Addresses(wanted) }
        }
    }
}

/// Returns the addresses of a service or task, or else those of the attached containers with the best claim to the name.
fn addresses<'z>(zones: &'z [Arc<Zone>], name: &str) -> Option<&'z [IpAddr]> {
    let found = find(zones, name, Zone::addresses);
    // A service does not own its fallback names, so they must not take an attached container's traffic.
    if let Some((_, addresses)) = found.filter(|(zone, _)| !zone.is_fallback()) {
        return Some(addresses);
    }
    let claims = zones.iter().filter_map(|zone| {
        let unqualified = || name.strip_suffix(zone.network())?.strip_suffix('.');
        zone.attached(name).or_else(|| zone.attached(unqualified()?))
    });
    let best = claims.min_by_key(|claim| claim.rank).map(|claim| claim.addresses.as_slice());
    best.or(found.map(|(_, addresses)| addresses))
}

/// The result of `get` in the first zone that has the name, and that zone.
fn find<'z, T: ?Sized>(
    zones: &'z [Arc<Zone>],
    name: &str,
    get: fn(&'z Zone, &str) -> Option<&'z T>,
) -> Option<(&'z Zone, &'z T)> {
    let within = |zone: &'z Arc<Zone>, name: &str| get(zone, name).map(|found| (&**zone, found));
    if let Some(found) = zones.iter().find_map(|zone| within(zone, name)) {
        return Some(found);
    }
    name.rmatch_indices('.').find_map(|(dot, _)| {
        let (host, network) = (&name[..dot], &name[dot + 1..]);
        zones.iter().filter(|zone| zone.network() == network).find_map(|zone| within(zone, host))
    })
}

fn servers(zones: &[Arc<Zone>], name: &str, kind: RecordType) -> Answer {
    if let Some((zone, servers)) = find(zones, name, Zone::servers) {
        let target = |server: &Server| SrvTarget {
            host: format!("{}.{}", server.host, zone.network()),
            port: server.port,
            addresses: zone.addresses(&server.host).unwrap_or_default().to_vec(),
        };
        return match kind {
            RecordType::SRV | RecordType::ANY => {
                Answer::Servers(servers.iter().map(target).collect())
            }
            _ => Answer::Empty,
        };
    }
    // A port that a service does not have exists nowhere else.
    let service = name.splitn(3, '.').nth(2);
    match service.and_then(|service| addresses(zones, service)) {
        Some(_) => Answer::Denied,
        None => Answer::Unknown,
    }
}

fn is_of(kind: RecordType, address: IpAddr) -> bool {
    match kind {
        RecordType::A => address.is_ipv4(),
        RecordType::AAAA => address.is_ipv6(),
        RecordType::ANY => true,
        _ => false,
    }
}

fn pointer(zones: &[Arc<Zone>], name: &str) -> Answer {
    let Some(address) = arpa_address(name) else { return Answer::Unknown };
    let named = |zone: &Arc<Zone>| Some(format!("{}.{}", zone.name_of(address)?, zone.network()));
    match zones.iter().find_map(named) {
        Some(name) => Answer::Pointer(name),
        None if zones.iter().any(|zone| zone.contains(address)) => Answer::Denied,
        None => Answer::Unknown,
    }
}

/// The address of a complete `….in-addr.arpa` or `….ip6.arpa` name.
fn arpa_address(name: &str) -> Option<IpAddr> {
    let mut name = Name::from_ascii(name).ok()?;
    name.set_fqdn(true);
    let net = name.parse_arpa_name().ok()?;
    (net.prefix_len() == net.max_prefix_len()).then(|| net.addr())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::zone::{Change, Claim, FALLBACK_STACK};

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn zones() -> Vec<Arc<Zone>> {
        let mut front = Zone::new("Shop_Front");
        front.insert("web", ip("10.0.1.2"));
        front.insert("tasks.web", ip("10.0.1.3"));
        front.insert("tasks.web", ip("10.0.1.4"));
        front.insert_reverse(ip("10.0.1.3"), "web.1.abc");
        front.insert_server("_http._tcp.web", "web", 80);
        front.insert_server("_http._tcp.tasks.web", "web.1.abc", 80);
        front.insert("web.1.abc", ip("10.0.1.3"));
        front.insert_subnet("10.0.1.0/24".parse().unwrap());
        front.declare("soon");
        let mut back = Zone::new("back.eu");
        back.insert("db", ip("10.0.2.2"));
        back.insert("web", ip("10.0.2.9"));
        back.insert("six", ip("fd00::6"));
        vec![Arc::new(front), Arc::new(back)]
    }

    fn addresses(list: &[&str]) -> Answer {
        Answer::Addresses(list.iter().map(|a| ip(a)).collect())
    }

    #[test]
    fn a_name_is_found_whatever_its_case_and_final_dot() {
        for name in ["web", "WEB", "Web."] {
            assert_eq!(lookup(&zones(), name, RecordType::A), addresses(&["10.0.1.2"]), "{name}");
        }
    }

    #[test]
    fn the_first_network_that_knows_a_name_answers_it() {
        assert_eq!(lookup(&zones(), "web", RecordType::A), addresses(&["10.0.1.2"]));
        let turned: Vec<_> = zones().into_iter().rev().collect();
        assert_eq!(lookup(&turned, "web", RecordType::A), addresses(&["10.0.2.9"]));
    }

    #[test]
    fn an_attached_container_shadows_no_service_and_no_older_claim_in_any_network() {
        let zone = |network: &str, rank, address: &str| {
            let claim = Claim { rank, addresses: vec![ip(address)] };
            let attached = ["db", "db.back.eu", "cache"].map(|n| (n.into(), Some(claim.clone())));
            let mut zone = Zone::new(network);
            zone.apply(Change { attached: attached.into(), ..Change::default() });
            Arc::new(zone)
        };
        let attached = vec![zone("shared", 9, "10.0.9.9"), zone("old", 3, "10.0.3.3")];
        let names = vec![("cache".into(), Some(vec![ip("10.0.9.8")]))];
        let stacks = vec![(FALLBACK_STACK.into(), Change { names, ..Change::default() })];
        let mut shared = Zone::new("shared");
        shared.apply(Change { stacks, ..Change::default() });
        let fallback = shared.stacks().map(|(_, zone)| Arc::new(zone.clone())).collect();
        let zones = [attached, zones(), fallback].concat();
        for (name, address) in [
            ("db", "10.0.2.2"),
            ("db.back.eu", "10.0.2.2"),
            ("cache", "10.0.3.3"),
            ("cache.shared", "10.0.9.9"),
        ] {
            assert_eq!(lookup(&zones, name, RecordType::A), addresses(&[address]), "{name}");
        }
    }

    #[test]
    fn a_name_qualified_by_its_network_is_looked_up_in_that_network_only() {
        let zones = zones();
        assert_eq!(lookup(&zones, "web.back.eu", RecordType::A), addresses(&["10.0.2.9"]));
        assert_eq!(lookup(&zones, "web.shop_front", RecordType::A), addresses(&["10.0.1.2"]));
        assert_eq!(
            lookup(&zones, "tasks.web.SHOP_front", RecordType::A),
            addresses(&["10.0.1.3", "10.0.1.4"])
        );
        assert_eq!(lookup(&zones, "db.shop_front", RecordType::A), Answer::Unknown);
        assert_eq!(lookup(&zones, "web.other", RecordType::A), Answer::Unknown);
    }

    #[test]
    fn a_known_name_without_the_asked_type_is_empty_not_unknown() {
        let zones = zones();
        assert_eq!(lookup(&zones, "web", RecordType::AAAA), Answer::Empty);
        assert_eq!(lookup(&zones, "web", RecordType::MX), Answer::Empty);
        assert_eq!(lookup(&zones, "six", RecordType::A), Answer::Empty);
        assert_eq!(lookup(&zones, "six", RecordType::AAAA), addresses(&["fd00::6"]));
        assert_eq!(lookup(&zones, "soon", RecordType::A), Answer::Empty);
    }

    #[test]
    fn an_address_points_back_to_its_task_and_network() {
        assert_eq!(
            lookup(&zones(), "3.1.0.10.in-addr.arpa.", RecordType::PTR),
            Answer::Pointer("web.1.abc.shop_front".into())
        );
        let nobody = lookup(&zones(), "77.1.0.10.in-addr.arpa", RecordType::PTR);
        assert_eq!(nobody, Answer::Denied, "an address of the network that has no name");
        for name in ["9.9.9.9.in-addr.arpa", "1.0.10.in-addr.arpa", "web"] {
            assert_eq!(lookup(&zones(), name, RecordType::PTR), Answer::Unknown, "{name}");
        }
    }

    #[test]
    fn a_port_of_a_service_is_where_the_service_or_its_tasks_are() {
        let zones = zones();
        let place = |host: &str, address: &str| {
            let addresses = vec![ip(address)];
            Answer::Servers(vec![SrvTarget { host: host.into(), port: 80, addresses }])
        };
        for name in ["_http._tcp.web", "_HTTP._tcp.Web.shop_front."] {
            let found = lookup(&zones, name, RecordType::SRV);
            assert_eq!(found, place("web.shop_front", "10.0.1.2"), "{name}");
        }
        let tasks = lookup(&zones, "_http._tcp.tasks.web", RecordType::SRV);
        assert_eq!(tasks, place("web.1.abc.shop_front", "10.0.1.3"));
        assert_eq!(lookup(&zones, "_http._tcp.web", RecordType::A), Answer::Empty);
        assert_eq!(lookup(&zones, "web", RecordType::SRV), Answer::Empty);
        assert_eq!(lookup(&zones, "_ftp._tcp.web", RecordType::SRV), Answer::Denied);
        assert_eq!(lookup(&zones, "_sip._udp.example.com", RecordType::SRV), Answer::Unknown);
    }
}
