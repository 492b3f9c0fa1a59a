//! Network subnets, and derivation of IPv6 addresses from IPv4 addresses.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};

use crate::generated::Network;

/// Maximum prefix length of an IPv6 subnet. The remaining 32 bits hold an IPv4 address.
pub const MAX_IPV6_PREFIX_LEN: u8 = 96;

/// Returns the IPv6 address in `subnet` that embeds the IPv4 `address`. Derived addresses need no
/// allocation and are unique because the IPv4 addresses are.
pub fn derive_ipv6(subnet: Ipv6Net, address: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(subnet.network().to_bits() | u128::from(address.to_bits()))
}

/// Returns the IPv4 address embedded in an IPv6 `address` of `subnet`, if any.
pub fn embedded_ipv4(subnet: Ipv6Net, address: Ipv6Addr) -> Option<Ipv4Addr> {
    let host_bits = address.to_bits().checked_sub(subnet.network().to_bits())?;
    u32::try_from(host_bits).ok().map(Ipv4Addr::from_bits)
}

/// Private address ranges (RFC 1918).
const PRIVATE_RANGES: [Ipv4Net; 3] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16),
];

/// Returns whether a host route covers an entire private range, as VPN routes often do. Like a
/// default route, such a route does not indicate that the addresses are in use.
pub fn is_catch_all(route: &Ipv4Net) -> bool {
    PRIVATE_RANGES.iter().any(|range| route.contains(range))
}

/// Returns whether two subnets overlap.
pub fn subnets_overlap(a: &Ipv4Net, b: &Ipv4Net) -> bool {
    a.contains(b) || b.contains(a)
}

impl Network {
    /// Returns the allocated IPv4 subnets, starting with the gateway's subnet. Empty before
    /// allocation.
    pub fn subnets(&self) -> Vec<Ipv4Net> {
        let all = std::iter::once(&self.subnet).chain(&self.extra_subnets);
        all.filter_map(|text| text.parse().ok()).collect()
    }

    /// Returns the IPv4 subnets from the spec, starting with the gateway's subnet. Empty if subnets
    /// are allocated automatically.
    pub fn configured_subnets(&self) -> Vec<Ipv4Net> {
        let ipam = self.spec.as_ref().map_or(&[][..], |s| &s.ipam);
        ipam.iter().filter_map(|config| config.subnet.parse().ok()).collect()
    }

    /// Returns the allocated subnets followed by the configured subnets.
    pub fn claimed_subnets(&self) -> Vec<Ipv4Net> {
        let mut all = self.subnets();
        all.extend(self.configured_subnets());
        all
    }

    /// Returns the allocated IPv6 subnet, if any.
    pub fn ipv6_subnet(&self) -> Option<Ipv6Net> {
        self.subnet6.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_address_embeds_ipv4_address() {
        let subnet: Ipv6Net = "fd12:3456:789a:1::/64".parse().unwrap();
        let ipv4: Ipv4Addr = "10.0.16.5".parse().unwrap();
        let ipv6 = derive_ipv6(subnet, ipv4);
        assert_eq!(ipv6.to_string(), "fd12:3456:789a:1::a00:1005");
        assert_eq!(embedded_ipv4(subnet, ipv6), Some(ipv4));
        assert_eq!(embedded_ipv4(subnet, "fd12:3456:789a:1:1::".parse().unwrap()), None);
        assert_eq!(embedded_ipv4(subnet, "fd12::1".parse().unwrap()), None);
    }

    #[test]
    fn route_covering_private_range_is_catch_all() {
        let catch_all = |text: &str| is_catch_all(&text.parse().unwrap());
        assert!(
            catch_all("10.0.0.0/8")
                && catch_all("172.16.0.0/12")
                && catch_all("192.0.0.0/4")
                && catch_all("0.0.0.0/0")
        );
        assert!(
            !catch_all("10.0.0.0/9") && !catch_all("192.168.7.0/24") && !catch_all("11.0.0.0/8")
        );
    }

    #[test]
    fn subnets_include_extra_subnets() {
        let network = Network {
            subnet: "10.1.0.0/24".into(),
            extra_subnets: vec!["10.2.0.0/24".into()],
            ..Network::default()
        };
        assert_eq!(network.subnets().len(), 2);
        assert!(subnets_overlap(&network.subnets()[1], &"10.2.0.128/25".parse().unwrap()));
        assert!(network.ipv6_subnet().is_none());
    }
}
