//! Caller identities, and their propagation in requests that a manager forwards.

use std::fmt;
use std::net::IpAddr;

use http::{HeaderMap, HeaderValue};

use crate::tier::Tier;

/// Header that identifies the original caller of a forwarded request. Only current managers are
/// trusted to set it.
pub const CALLER_HEADER: &str = "swarm-budget-caller";
/// Bits of an IPv6 address that identify a host within its network.
const IPV6_HOST_BITS: u32 = 64;

/// Returns the accounting key for an address. IPv6 addresses are truncated to /64, because one host
/// can use every address in its network.
pub fn address_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(((u128::from(v6) >> IPV6_HOST_BITS) << IPV6_HOST_BITS).into()),
        v4 @ IpAddr::V4(_) => v4,
    }
}

/// Owner of a budget. Equal callers share the same budget.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Caller {
    /// Tier that determines the limits.
    pub tier: Tier,
    /// Name used in error messages, such as `client ci`.
    pub name: String,
}

impl Caller {
    /// Creates a caller.
    pub fn new(tier: Tier, name: impl Into<String>) -> Self {
        Self { tier, name: name.into() }
    }

    /// Creates a caller that is identified only by its address.
    pub fn from_address(tier: Tier, address: IpAddr) -> Self {
        Self::new(tier, format!("address {}", address_key(address)))
    }

    /// Sets [`CALLER_HEADER`] in a request that is forwarded for this caller.
    pub fn write_header(&self, headers: &mut HeaderMap) {
        let name = self.name.escape_default();
        // Escaping leaves only printable ASCII, which is always a valid value.
        if let Ok(value) = HeaderValue::try_from(format!("{} {name}", self.tier.name())) {
            headers.insert(CALLER_HEADER, value);
        }
    }

    /// Parses the [`CALLER_HEADER`] of a request from manager `node_id`. Some names, such as socket
    /// names, are unique only per node, so the result includes the manager's ID.
    pub fn from_header(value: &HeaderValue, node_id: &str) -> Option<Self> {
        let (tier, name) = value.to_str().ok()?.split_once(' ')?;
        let tier = Tier::ALL.into_iter().find(|candidate| candidate.name() == tier)?;
        Some(Self::new(tier, format!("{name} via node {node_id}")))
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_prefix_is_one_origin() {
        let origin = |text: &str| address_key(text.parse().unwrap()).to_string();
        assert_eq!(origin("2001:db8:1:2:3:4:5:6"), "2001:db8:1:2::");
        assert_eq!(origin("::ffff:10.0.0.7"), "10.0.0.7");
    }

    #[test]
    fn forwarded_caller_preserves_tier() {
        for tier in Tier::ALL {
            let mut headers = HeaderMap::new();
            Caller::new(tier, "client ci").write_header(&mut headers);
            let parsed = Caller::from_header(&headers[CALLER_HEADER], "m1");
            assert_eq!(parsed, Some(Caller::new(tier, "client ci via node m1")));
        }
        assert_eq!(Caller::from_header(&HeaderValue::from_static("root x"), "m1"), None);
    }
}
