//! Node-local macvlan and ipvlan networks.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use swarm_overlay_net::{LanNetwork, LanOptions};

use super::{Network, subnet};
use crate::error::{Result, SandboxError};

/// Maximum number of additional subnets. They are compared pairwise.
const MAX_EXTRA_SUBNETS: usize = 64;

/// An additional IPv4 subnet of a LAN network.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ExtraSubnet {
    pub subnet: Ipv4Net,
    /// Defaults to the first host address when a network is created.
    pub gateway: Option<Ipv4Addr>,
    /// Range within the subnet from which addresses are allocated.
    pub range: Option<Ipv4Net>,
    /// Addresses excluded from allocation, by name.
    pub reserved: BTreeMap<String, Ipv4Addr>,
}

impl Network {
    /// Returns the name of the network's driver.
    pub fn driver(&self) -> &'static str {
        self.lan.as_ref().map_or("bridge", |lan| lan.kind.driver())
    }

    /// Returns whether the network can carry a container's default route.
    pub fn is_external(&self) -> bool {
        !self.is_internal && self.lan.as_ref().is_none_or(|lan| lan.parent.is_some())
    }

    /// Returns whether containers have their own MAC addresses, rather than that of the parent
    /// interface.
    pub fn has_own_macs(&self) -> bool {
        self.lan.as_ref().is_none_or(|lan| lan.kind.has_own_mac())
    }

    /// Returns whether containers have a gateway on this network.
    pub fn has_gateway(&self) -> bool {
        self.lan.as_ref().is_none_or(|lan| self.is_external() && lan.kind.uses_gateway())
    }

    /// Returns the subnet that contains `address`, and its gateway. Defaults to the first subnet.
    pub fn subnet_of(&self, address: Ipv4Addr) -> (Ipv4Net, Ipv4Addr) {
        match self.extra_subnets.iter().find(|extra| extra.subnet.contains(&address)) {
            Some(&ExtraSubnet { subnet, gateway: Some(gateway), .. }) => (subnet, gateway),
            _ => (self.subnet, self.gateway),
        }
    }

    /// Returns the data plane settings for a container with `address`, or `None` for a bridge
    /// network.
    pub fn lan_network(&self, address: Ipv4Addr) -> Option<LanNetwork> {
        let options = self.lan.clone()?;
        let (subnet, gateway) = self.subnet_of(address);
        Some(LanNetwork { options, subnet, gateway, ipv6: self.ipv6(), internal: self.is_internal })
    }
}

/// Validates additional subnets and selects their gateways. `taken` are the subnets that they must
/// not overlap.
pub(super) fn resolve_extra_subnets(
    mut extras: Vec<ExtraSubnet>,
    mut taken: Vec<Ipv4Net>,
) -> Result<Vec<ExtraSubnet>> {
    if extras.len() > MAX_EXTRA_SUBNETS {
        let limit = MAX_EXTRA_SUBNETS + 1;
        return Err(SandboxError::Invalid(format!("too many subnets: the limit is {limit}")));
    }

    for extra in &mut extras {
        let subnet = subnet::validate_subnet(extra.subnet, &taken)?;
        extra.gateway = Some(subnet::choose_gateway(subnet, extra.gateway)?);
        let reserved: Vec<Ipv4Addr> = extra.reserved.values().copied().collect();
        subnet::validate_ranges(subnet, extra.range, &reserved)?;
        taken.push(subnet);
    }
    Ok(extras)
}

/// Rejects a parent interface that another network uses in an incompatible mode.
pub(super) fn check_parent(lan: &LanOptions, others: &[Network]) -> Result<()> {
    let Some(parent) = &lan.parent else { return Ok(()) };

    for network in others {
        if let Some(other) = &network.lan
            && other.parent == lan.parent
            && !lan.kind.can_share_parent(other.kind)
        {
            return Err(SandboxError::Forbidden(format!(
                "network {} is already using parent interface {parent} with an incompatible \
                 driver or mode",
                network.name
            )));
        }
    }
    Ok(())
}
