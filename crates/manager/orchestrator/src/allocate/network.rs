//! Allocation of VXLAN IDs, subnets and gateways. Removed networks are deleted once their last
//! address is released.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{Driver, Network, id};

use super::ipv6;
use super::pool::IpPools;
use super::subnet::{find_free_subnet, host_routes_reported};
use crate::pass::Pass;

/// Lowest allocated VXLAN ID. Lower IDs are left for manual configuration and for Docker Swarm, which
/// counts up from 4096 and may share the UDP port.
const FIRST_VNI: u32 = 1 << 20;
/// Highest 24-bit VXLAN ID.
const LAST_VNI: u32 = (1 << 24) - 1;

/// Allocates missing VXLAN IDs, subnets and gateways, starting with the ingress network. Subnets
/// added to a spec are applied without changing the gateway.
pub(crate) fn allocate_networks(pass: &mut Pass<'_>) {
    let mut pending: Vec<Network> =
        pass.all_networks().filter(|n| needs_allocation(n)).cloned().collect();
    // `false` sorts first, so the ingress network gets a subnet before the others.
    pending.sort_by_key(|n| (!n.is_ingress(), n.id().to_owned()));

    for mut network in pending {
        if needs_vni(&network) {
            // 0 means unallocated, so a later pass tries again.
            network.vni = find_free_vni(pass, network.id()).unwrap_or(0);
        }
        assign_subnets(pass, &mut network);

        if network.spec.as_ref().is_some_and(|s| s.ipv6)
            && network.subnet6.is_empty()
            && let Some((subnet, gateway)) = ipv6::select_subnet(pass, &network)
        {
            network.subnet6 = subnet.to_string();
            network.gateway6 = gateway.to_string();
        }

        pass.networks.insert(network.id().to_owned(), network);
    }
}

/// Deletes removed networks that no longer have any allocated addresses.
pub(crate) fn release_networks(pass: &mut Pass<'_>) {
    let view = pass.view;
    let mut removed = view.pending_delete::<Network>().peekable();
    if removed.peek().is_none() {
        return;
    }

    let pools = IpPools::new(pass);
    pass.released_networks =
        removed.map(|n| n.id().to_owned()).filter(|id| pools.is_unused(id)).collect();
}

fn needs_vni(network: &Network) -> bool {
    network.vni == 0 && network.driver() == Driver::Overlay
}

fn needs_allocation(network: &Network) -> bool {
    if network.is_configured_per_node() {
        return false;
    }

    let requested = network.configured_subnets();
    let needs_ipv6 = network.spec.as_ref().is_some_and(|s| s.ipv6) && network.subnet6.is_empty();
    needs_vni(network)
        || network.subnet.is_empty()
        || needs_ipv6
        || (!requested.is_empty() && requested != network.subnets())
}

/// Sets the IPv4 subnets to those in the spec, or selects a free one if the spec has none. The
/// network is left without a subnet if none can be selected yet.
fn assign_subnets(pass: &Pass<'_>, network: &mut Network) {
    let requested = network.configured_subnets();
    if !network.subnet.is_empty() && requested.is_empty() {
        return;
    }

    let mut subnets = requested.into_iter();
    let first = match subnets.next() {
        Some(requested) => Some(requested),
        None if host_routes_reported(pass) => find_free_subnet(pass, network.name()),
        None => None,
    };
    let Some(first) = first else { return };
    network.subnet = first.to_string();
    network.extra_subnets = subnets.map(|net| net.to_string()).collect();

    if network.gateway.is_empty() {
        let ipam = network.spec.as_ref().map_or(&[][..], |s| &s.ipam);
        let configured = ipam.iter().find_map(|config| config.gateway.parse::<Ipv4Addr>().ok());
        let first_host = Ipv4Addr::from(u32::from(first.network()).saturating_add(1));
        network.gateway = configured.unwrap_or(first_host).to_string();
    }
}

/// Returns the first free VXLAN ID, probing linearly from a hash of the network ID. This avoids
/// immediately reusing the ID of a removed network that nodes may still be tearing down.
fn find_free_vni(pass: &Pass<'_>, network_id: &Id<Network>) -> Option<u32> {
    let used: BTreeSet<u32> = pass.networks_with_removed().map(|n| n.vni).collect();
    let count = u64::from(LAST_VNI - FIRST_VNI + 1);
    // The remainder is less than `count`, which fits in 24 bits.
    let start = FIRST_VNI + (id::stable_hash(network_id) % count) as u32;
    (start..=LAST_VNI).chain(FIRST_VNI..start).find(|vni| !used.contains(vni))
}
