//! Subnet and gateway selection for node-local networks.

use std::fmt::Display;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};

use super::defaults::{MAX_PREFIX_LEN, NetworkDefaults};
use crate::error::{Result, SandboxError};

/// Minimum prefix length of a route that is checked for overlap. VPNs split the default route into
/// two /1 routes.
const MIN_ROUTE_PREFIX_LEN: u8 = 2;

/// Subnet of the default network if no default pool is available. Reserved for benchmarks (RFC
/// 2544) and rarely in use.
pub const FALLBACK_SUBNET: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 16);

/// Validates and returns the requested subnet, or returns the first free subnet from the default
/// pools.
pub fn choose_subnet(
    requested: Option<Ipv4Net>,
    taken: &[Ipv4Net],
    routes: &[Ipv4Net],
    defaults: &NetworkDefaults,
) -> Result<Ipv4Net> {
    if let Some(subnet) = requested {
        return validate_subnet(subnet.trunc(), taken);
    }

    for subnet in defaults.subnets() {
        let is_taken = taken.iter().any(|other| overlaps(&subnet, other));
        if !is_taken && !overlaps_route(&subnet, routes) {
            return Ok(subnet);
        }
    }

    let message = "all predefined address pools have been fully subnetted: specify a subnet";
    Err(SandboxError::Invalid(message.to_owned()))
}

/// Returns `subnet` if it is large enough and overlaps none of `taken`.
pub fn validate_subnet(subnet: Ipv4Net, taken: &[Ipv4Net]) -> Result<Ipv4Net> {
    if let Some(other) = taken.iter().find(|other| overlaps(&subnet, other)) {
        return Err(overlap_error(subnet, other));
    }
    if subnet.prefix_len() > MAX_PREFIX_LEN {
        let message =
            format!("subnet {subnet} is too small: the maximum prefix length is {MAX_PREFIX_LEN}");
        return Err(SandboxError::Invalid(message));
    }
    Ok(subnet)
}

/// Validates and returns the requested IPv6 subnet. Without one, generates a subnet if IPv6 is
/// enabled.
pub fn choose_subnet6(
    requested: Option<Ipv6Net>,
    has_ipv6: bool,
    taken: &[Ipv6Net],
) -> Result<Option<Ipv6Net>> {
    let Some(subnet) = requested.map(|subnet| subnet.trunc()) else {
        return Ok(has_ipv6.then(|| unique_local_subnet(rand::random())));
    };
    match taken.iter().find(|other| subnet.contains(*other) || other.contains(&subnet)) {
        Some(other) => Err(overlap_error(subnet, other)),
        None => Ok(Some(subnet)),
    }
}

fn overlap_error(subnet: impl Display, other: impl Display) -> SandboxError {
    SandboxError::Forbidden(format!(
        "invalid pool request: Pool overlaps with other one on this address space: {subnet} \
         overlaps {other} of another network"
    ))
}

fn overlaps(a: &Ipv4Net, b: &Ipv4Net) -> bool {
    a.contains(b) || b.contains(a)
}

/// Returns whether `subnet` overlaps a host route.
pub fn overlaps_route(subnet: &Ipv4Net, routes: &[Ipv4Net]) -> bool {
    routes.iter().any(|route| route.prefix_len() >= MIN_ROUTE_PREFIX_LEN && overlaps(subnet, route))
}

/// Builds a unique local IPv6 subnet (RFC 4193) from random `bits`.
fn unique_local_subnet(bits: u64) -> Ipv6Net {
    // The /64 prefix consists of the byte 0xfd, a 40-bit global ID and the 16-bit subnet ID 0.
    let prefix = 0xfd00_0000_0000_0000 | (bits & 0x00ff_ffff_ffff_0000);
    Ipv6Net::new_assert(Ipv6Addr::from_bits(u128::from(prefix) << 64), 64)
}

/// Validates and returns the requested gateway, which defaults to the subnet's first host address.
pub fn choose_gateway(subnet: Ipv4Net, requested: Option<Ipv4Addr>) -> Result<Ipv4Addr> {
    let gateway = requested.or_else(|| subnet.hosts().next()).unwrap_or(subnet.network());
    if !subnet.contains(&gateway) {
        let message = format!("no matching subnet for gateway {gateway}");
        return Err(SandboxError::Invalid(message));
    }
    if gateway == subnet.network() || gateway == subnet.broadcast() {
        let message = format!("invalid gateway {gateway}: not a host address in subnet {subnet}");
        return Err(SandboxError::Invalid(message));
    }
    Ok(gateway)
}

/// Validates and returns the requested IPv6 gateway, which defaults to the address after the
/// subnet's own.
pub fn choose_gateway6(subnet: Ipv6Net, requested: Option<Ipv6Addr>) -> Result<Ipv6Addr> {
    let gateway = requested.unwrap_or(Ipv6Addr::from_bits(subnet.network().to_bits() | 1));
    if !subnet.contains(&gateway) {
        return Err(SandboxError::Invalid(format!("no matching subnet for gateway {gateway}")));
    }
    Ok(gateway)
}

/// Validates that the allocation range and the reserved addresses are within `subnet`.
pub fn validate_ranges(
    subnet: Ipv4Net,
    range: Option<Ipv4Net>,
    reserved: &[Ipv4Addr],
) -> Result<()> {
    if let Some(range) = range
        && !subnet.contains(&range)
    {
        let message = format!("invalid ip-range {range}: not within subnet {subnet}");
        return Err(SandboxError::Invalid(message));
    }

    if let Some(address) = reserved.iter().find(|address| !subnet.contains(*address)) {
        return Err(SandboxError::Invalid(format!("no matching subnet for aux-address {address}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose_subnet(
        requested: Option<Ipv4Net>,
        taken: &[Ipv4Net],
        routes: &[Ipv4Net],
    ) -> Result<Ipv4Net> {
        super::choose_subnet(requested, taken, routes, &NetworkDefaults::default())
    }

    #[test]
    fn chooses_non_overlapping_subnet() {
        let nets = |texts: &[&str]| texts.iter().map(|t| t.parse().unwrap()).collect::<Vec<_>>();
        let chosen = |taken: &[&str], routes: &[&str]| {
            choose_subnet(None, &nets(taken), &nets(routes)).unwrap().to_string()
        };
        assert_eq!(chosen(&[], &["0.0.0.0/0", "0.0.0.0/1"]), "172.17.0.0/16");
        assert_eq!(chosen(&["172.17.0.0/16"], &["172.18.4.0/24"]), "172.19.0.0/16");
        assert_eq!(chosen(&[], &["172.16.0.0/12"]), "192.168.0.0/20");
        let requested = Some("172.17.3.9/24".parse().unwrap());
        assert_eq!(choose_subnet(requested, &[], &[]).unwrap().to_string(), "172.17.3.0/24");
        let overlap =
            choose_subnet(requested, &nets(&["172.17.0.0/16"]), &[]).unwrap_err().to_string();
        assert!(overlap.contains("Pool overlaps"), "{overlap}");
        let routes = nets(&["172.17.3.0/28"]);
        let subnet = choose_subnet(requested, &[], &routes).unwrap();
        assert!(overlaps_route(&subnet, &routes), "requested subnet may overlap a host route");
        assert!(choose_subnet(Some("192.0.2.0/31".parse().unwrap()), &[], &[]).is_err());
    }

    #[test]
    fn gateway_and_ranges_must_be_within_subnet() {
        let subnet = "192.0.2.0/24".parse().unwrap();
        assert_eq!(choose_gateway(subnet, None).unwrap().to_string(), "192.0.2.1");
        for invalid in ["192.0.3.1", "192.0.2.0", "192.0.2.255"] {
            assert!(choose_gateway(subnet, Some(invalid.parse().unwrap())).is_err(), "{invalid}");
        }
        let range = |text: &str| validate_ranges(subnet, Some(text.parse().unwrap()), &[]);
        assert!(range("192.0.2.128/25").is_ok() && range("192.0.0.0/16").is_err());
        assert!(validate_ranges(subnet, None, &["192.0.3.1".parse().unwrap()]).is_err());
    }
}
