//! Daemon settings for node-local networks.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use ipnet::Ipv4Net;

use super::bridge::MTU_OPTION;
use super::{DEFAULT_NETWORK_NAME, NetworkOptions};

/// Docker's default address pools: 172.17.0.0/16 to 172.31.0.0/16, followed by the /20 subnets of
/// 192.168.0.0/16.
const DOCKER_POOLS: [AddressPool; 5] = [
    AddressPool::new(Ipv4Addr::new(172, 17, 0, 0), 16, 16),
    AddressPool::new(Ipv4Addr::new(172, 18, 0, 0), 15, 16),
    AddressPool::new(Ipv4Addr::new(172, 20, 0, 0), 14, 16),
    AddressPool::new(Ipv4Addr::new(172, 24, 0, 0), 13, 16),
    AddressPool::new(Ipv4Addr::new(192, 168, 0, 0), 16, 20),
];
/// Longest prefix that leaves an address for a container.
pub(super) const MAX_PREFIX_LEN: u8 = 30;

/// Defaults for the networks of this node.
#[derive(Debug, Clone, Default)]
pub struct NetworkDefaults {
    /// Gateway address and prefix length of the default network.
    pub bridge_address: Option<Ipv4Net>,
    /// MTU of the default network in bytes.
    pub bridge_mtu: Option<u32>,
    /// Pools for networks that specify no subnet. Docker's pools are used if this is empty.
    pub address_pools: Vec<AddressPool>,
    /// Driver options for user-defined networks that do not set them.
    pub driver_options: BTreeMap<String, String>,
    /// Address that `host-gateway` resolves to.
    pub host_gateway: Option<IpAddr>,
}

impl NetworkDefaults {
    /// Returns the candidate subnets in order.
    pub(crate) fn subnets(&self) -> impl Iterator<Item = Ipv4Net> {
        let pools: &[AddressPool] =
            if self.address_pools.is_empty() { &DOCKER_POOLS } else { &self.address_pools };
        pools.iter().flat_map(|pool| pool.base.subnets(pool.size).into_iter().flatten())
    }

    /// Returns whether the settings leave 172.17.0.1 to the host. Users change them if that address
    /// belongs to another machine, which the host may reach through its default route.
    pub(crate) fn allows_host_alias(&self) -> bool {
        let docker_subnet = DOCKER_POOLS[0].base;
        match self.bridge_address {
            Some(address) => address.trunc() == docker_subnet,
            None => self.subnets().next() == Some(docker_subnet),
        }
    }

    /// Returns the options of the default network.
    pub(crate) fn default_network(&self) -> NetworkOptions {
        let mut options = NetworkOptions {
            name: DEFAULT_NETWORK_NAME.to_owned(),
            subnet: self.bridge_address,
            gateway: self.bridge_address.map(|address| address.addr()),
            ..NetworkOptions::default()
        };
        if let Some(mtu) = self.bridge_mtu {
            options.request.options.insert(MTU_OPTION.to_owned(), mtu.to_string());
        }
        options
    }
}

/// An address range that is divided into subnets of equal size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressPool {
    base: Ipv4Net,
    /// Prefix length of each subnet.
    size: u8,
}

impl AddressPool {
    const fn new(address: Ipv4Addr, prefix_len: u8, size: u8) -> Self {
        Self { base: Ipv4Net::new_assert(address, prefix_len), size }
    }
}

/// The text of an [`AddressPool`] is malformed, or its subnets are too small for a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected base=IPV4_CIDR,size=LENGTH (at most {MAX_PREFIX_LEN})")]
pub struct ParseAddressPoolError;

impl FromStr for AddressPool {
    type Err = ParseAddressPoolError;

    /// Parses `base=CIDR,size=LENGTH`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let base: Ipv4Net = parse_field(text, "base=").ok_or(ParseAddressPoolError)?;
        let size: u8 = parse_field(text, "size=").ok_or(ParseAddressPoolError)?;

        // If the subnets would be larger than the base, the base is the only subnet.
        let size = size.max(base.prefix_len());
        if size > MAX_PREFIX_LEN {
            return Err(ParseAddressPoolError);
        }
        Ok(Self { base: base.trunc(), size })
    }
}

/// Parses the rest of the first comma-separated field that starts with `prefix`.
fn parse_field<T: FromStr>(text: &str, prefix: &str) -> Option<T> {
    let value = text.split(',').find_map(|field| field.strip_prefix(prefix))?;
    value.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_avoid_dockers_subnet_disable_host_alias() {
        let with_bip = |text: &str| NetworkDefaults {
            bridge_address: Some(text.parse().unwrap()),
            ..NetworkDefaults::default()
        };
        assert!(NetworkDefaults::default().allows_host_alias());
        assert!(with_bip("172.17.0.1/16").allows_host_alias());
        assert!(!with_bip("10.200.0.1/16").allows_host_alias());

        let address_pools = vec!["base=10.1.0.0/16,size=24".parse().unwrap()];
        let with_pool = NetworkDefaults { address_pools, ..NetworkDefaults::default() };
        assert!(!with_pool.allows_host_alias());
    }

    #[test]
    fn pools_are_divided_in_order() {
        assert_eq!(NetworkDefaults::default().subnets().count(), 31);
        let pools = ["base=10.1.0.0/16,size=16", "size=24,base=10.2.0.0/23"];
        let address_pools = pools.map(|text| text.parse().unwrap()).into();
        let defaults = NetworkDefaults { address_pools, ..NetworkDefaults::default() };
        let subnets: Vec<_> = defaults.subnets().map(|subnet| subnet.to_string()).collect();
        assert_eq!(subnets, ["10.1.0.0/16", "10.2.0.0/24", "10.2.1.0/24"]);
        assert!("base=10.0.0.0/8,size=31".parse::<AddressPool>().is_err());
    }
}
