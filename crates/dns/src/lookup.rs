//! Name lookup across the zones of a container's networks. Performs no I/O.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::{Name, RecordType};

use crate::zone::{Claim, Zone};

/// Result of a name lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LookupResult {
    /// One or more addresses of the requested family.
    Addresses(Vec<IpAddr>),
    /// PTR target in the form `<name>.<network>`.
    Ptr(String),
    /// One or more SRV targets.
    Srv(Vec<SrvTarget>),
    /// The name exists but has no records of the requested type. These queries are not forwarded;
    /// otherwise every AAAA query for an IPv4-only service would be sent upstream.
    NoData,
    /// The name is within the cluster's namespace but does not exist. The query is not forwarded.
    NxDomain,
    /// The name is outside the cluster's namespace.
    Unknown,
}

/// Target of an SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SrvTarget {
    /// Host name in the form `<name>.<network>`.
    pub host: String,
    /// Port number.
    pub port: u16,
    /// IP addresses of `host`.
    pub addresses: Vec<IpAddr>,
}

/// Looks up `name`, ignoring case and any trailing dot.
///
/// The full name is first looked up in all zones. Because both service and network names may
/// contain dots, `a.b.c` is then tried as `a.b` in network `c` and as `a` in network `b.c`. SRV
/// queries use the form `_port._protocol.<name>`.
pub fn lookup(zones: &[Arc<Zone>], name: &str, kind: RecordType) -> LookupResult {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    if kind == RecordType::PTR {
        return lookup_ptr(zones, &name);
    }
    if name.starts_with('_') {
        return lookup_srv(zones, &name, kind);
    }

    let Some(addresses) = lookup_addresses(zones, &name) else { return LookupResult::Unknown };
    let matching: Vec<IpAddr> =
        addresses.iter().copied().filter(|address| matches_record_type(kind, *address)).collect();
    if matching.is_empty() { LookupResult::NoData } else { LookupResult::Addresses(matching) }
}

/// Returns the addresses of a service or task. If there is none, returns the addresses of the
/// attached container with the highest-priority claim to the name, and otherwise those in a
/// fallback zone.
fn lookup_addresses<'z>(zones: &'z [Arc<Zone>], name: &str) -> Option<&'z [IpAddr]> {
    let entry = find_in_zones(zones, name, Zone::addresses);
    // A name in a fallback zone is not owned by the service, so it must not shadow an attached
    // container.
    if let Some((zone, addresses)) = entry
        && !zone.is_fallback()
    {
        return Some(addresses);
    }

    let claims = zones.iter().filter_map(|zone| find_claim(zone, name));
    if let Some(best) = claims.min_by_key(|claim| claim.rank) {
        return Some(&best.addresses);
    }

    entry.map(|(_, fallback_addresses)| fallback_addresses)
}

/// Returns an attached container's claim to `name`, which may have the form `<name>.<network>`.
fn find_claim<'z>(zone: &'z Zone, name: &str) -> Option<&'z Claim> {
    if let Some(claim) = zone.attached_claim(name) {
        return Some(claim);
    }

    let unqualified = name.strip_suffix(zone.network())?.strip_suffix('.')?;
    zone.attached_claim(unqualified)
}

/// Returns the first zone that contains `name`, together with the result of `get`. If no zone
/// contains the full name, tries it as `<name>.<network>`.
fn find_in_zones<'z, T: ?Sized>(
    zones: &'z [Arc<Zone>],
    name: &str,
    get: fn(&'z Zone, &str) -> Option<&'z T>,
) -> Option<(&'z Zone, &'z T)> {
    for zone in zones {
        if let Some(entry) = get(zone, name) {
            return Some((zone, entry));
        }
    }

    // Service and network names may both contain dots, so try every dot as the separator.
    for (dot, _) in name.rmatch_indices('.') {
        let host = &name[..dot];
        let network = &name[dot + 1..];
        for zone in zones {
            if zone.network() == network
                && let Some(entry) = get(zone, host)
            {
                return Some((zone, entry));
            }
        }
    }
    None
}

fn lookup_srv(zones: &[Arc<Zone>], name: &str, kind: RecordType) -> LookupResult {
    if let Some((zone, records)) = find_in_zones(zones, name, Zone::srv_records) {
        if !matches!(kind, RecordType::SRV | RecordType::ANY) {
            return LookupResult::NoData;
        }

        let targets = records.iter().map(|record| SrvTarget {
            host: format!("{}.{}", record.host, zone.network()),
            port: record.port,
            addresses: zone.addresses(&record.host).unwrap_or_default().to_vec(),
        });
        return LookupResult::Srv(targets.collect());
    }

    // If the service exists but the port does not, return `NXDOMAIN` without forwarding, because
    // upstream servers cannot resolve the name either.
    let service = name.splitn(3, '.').nth(2);
    match service.and_then(|service| lookup_addresses(zones, service)) {
        Some(_) => LookupResult::NxDomain,
        None => LookupResult::Unknown,
    }
}

fn matches_record_type(kind: RecordType, address: IpAddr) -> bool {
    match kind {
        RecordType::A => address.is_ipv4(),
        RecordType::AAAA => address.is_ipv6(),
        RecordType::ANY => true,
        _ => false,
    }
}

fn lookup_ptr(zones: &[Arc<Zone>], name: &str) -> LookupResult {
    let Some(address) = parse_arpa_address(name) else { return LookupResult::Unknown };

    for zone in zones {
        if let Some(host) = zone.reverse_lookup(address) {
            return LookupResult::Ptr(format!("{host}.{}", zone.network()));
        }
    }

    if zones.iter().any(|zone| zone.contains(address)) {
        LookupResult::NxDomain
    } else {
        LookupResult::Unknown
    }
}

/// Parses the address from a complete `in-addr.arpa` or `ip6.arpa` name.
fn parse_arpa_address(name: &str) -> Option<IpAddr> {
    let mut name = Name::from_ascii(name).ok()?;
    name.set_fqdn(true);
    let net = name.parse_arpa_name().ok()?;
    (net.prefix_len() == net.max_prefix_len()).then(|| net.addr())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::zone::{Claim, FALLBACK_STACK, ZoneChange};

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn zones() -> Vec<Arc<Zone>> {
        let mut front = Zone::new("Shop_Front");
        front.insert("web", ip("10.0.1.2"));
        front.insert("tasks.web", ip("10.0.1.3"));
        front.insert("tasks.web", ip("10.0.1.4"));
        front.insert_reverse(ip("10.0.1.3"), "web.1.abc");
        front.insert_srv("_http._tcp.web", "web", 80);
        front.insert_srv("_http._tcp.tasks.web", "web.1.abc", 80);
        front.insert("web.1.abc", ip("10.0.1.3"));
        front.insert_subnet("10.0.1.0/24".parse().unwrap());
        front.reserve_name("soon");
        let mut back = Zone::new("back.eu");
        back.insert("db", ip("10.0.2.2"));
        back.insert("web", ip("10.0.2.9"));
        back.insert("six", ip("fd00::6"));
        vec![Arc::new(front), Arc::new(back)]
    }

    fn addresses(list: &[&str]) -> LookupResult {
        LookupResult::Addresses(list.iter().map(|a| ip(a)).collect())
    }

    #[test]
    fn ignores_case_and_trailing_dot() {
        for name in ["web", "WEB", "Web."] {
            assert_eq!(lookup(&zones(), name, RecordType::A), addresses(&["10.0.1.2"]), "{name}");
        }
    }

    #[test]
    fn first_matching_network_takes_precedence() {
        assert_eq!(lookup(&zones(), "web", RecordType::A), addresses(&["10.0.1.2"]));
        let reversed: Vec<_> = zones().into_iter().rev().collect();
        assert_eq!(lookup(&reversed, "web", RecordType::A), addresses(&["10.0.2.9"]));
    }

    #[test]
    fn attachment_does_not_shadow_service_or_older_claim() {
        let zone = |network: &str, rank, address: &str| {
            let claim = Claim { rank, addresses: vec![ip(address)] };
            let attached = ["db", "db.back.eu", "cache"].map(|n| (n.into(), Some(claim.clone())));
            let mut zone = Zone::new(network);
            zone.apply(ZoneChange { attached: attached.into(), ..ZoneChange::default() });
            Arc::new(zone)
        };
        let attached = vec![zone("shared", 9, "10.0.9.9"), zone("old", 3, "10.0.3.3")];
        let names = vec![("cache".into(), Some(vec![ip("10.0.9.8")]))];
        let stacks = vec![(FALLBACK_STACK.into(), ZoneChange { names, ..ZoneChange::default() })];
        let mut shared = Zone::new("shared");
        shared.apply(ZoneChange { stacks, ..ZoneChange::default() });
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
    fn qualified_name_is_restricted_to_its_network() {
        let zones = zones();
        assert_eq!(lookup(&zones, "web.back.eu", RecordType::A), addresses(&["10.0.2.9"]));
        assert_eq!(lookup(&zones, "web.shop_front", RecordType::A), addresses(&["10.0.1.2"]));
        assert_eq!(
            lookup(&zones, "tasks.web.SHOP_front", RecordType::A),
            addresses(&["10.0.1.3", "10.0.1.4"])
        );
        assert_eq!(lookup(&zones, "db.shop_front", RecordType::A), LookupResult::Unknown);
        assert_eq!(lookup(&zones, "web.other", RecordType::A), LookupResult::Unknown);
    }

    #[test]
    fn missing_record_type_returns_nodata() {
        let zones = zones();
        assert_eq!(lookup(&zones, "web", RecordType::AAAA), LookupResult::NoData);
        assert_eq!(lookup(&zones, "web", RecordType::MX), LookupResult::NoData);
        assert_eq!(lookup(&zones, "six", RecordType::A), LookupResult::NoData);
        assert_eq!(lookup(&zones, "six", RecordType::AAAA), addresses(&["fd00::6"]));
        assert_eq!(lookup(&zones, "soon", RecordType::A), LookupResult::NoData);
    }

    #[test]
    fn ptr_lookup_returns_task_and_network() {
        assert_eq!(
            lookup(&zones(), "3.1.0.10.in-addr.arpa.", RecordType::PTR),
            LookupResult::Ptr("web.1.abc.shop_front".into())
        );
        let unassigned = lookup(&zones(), "77.1.0.10.in-addr.arpa", RecordType::PTR);
        assert_eq!(
            unassigned,
            LookupResult::NxDomain,
            "unassigned address in the subnet should be NXDOMAIN"
        );
        for name in ["9.9.9.9.in-addr.arpa", "1.0.10.in-addr.arpa", "web"] {
            assert_eq!(lookup(&zones(), name, RecordType::PTR), LookupResult::Unknown, "{name}");
        }
    }

    #[test]
    fn srv_lookup_returns_service_or_task_targets() {
        let zones = zones();
        let srv = |host: &str, address: &str| {
            let addresses = vec![ip(address)];
            LookupResult::Srv(vec![SrvTarget { host: host.into(), port: 80, addresses }])
        };
        for name in ["_http._tcp.web", "_HTTP._tcp.Web.shop_front."] {
            let actual = lookup(&zones, name, RecordType::SRV);
            assert_eq!(actual, srv("web.shop_front", "10.0.1.2"), "{name}");
        }
        let tasks = lookup(&zones, "_http._tcp.tasks.web", RecordType::SRV);
        assert_eq!(tasks, srv("web.1.abc.shop_front", "10.0.1.3"));
        assert_eq!(lookup(&zones, "_http._tcp.web", RecordType::A), LookupResult::NoData);
        assert_eq!(lookup(&zones, "web", RecordType::SRV), LookupResult::NoData);
        assert_eq!(lookup(&zones, "_ftp._tcp.web", RecordType::SRV), LookupResult::NxDomain);
        assert_eq!(lookup(&zones, "_sip._udp.example.com", RecordType::SRV), LookupResult::Unknown);
    }
}
