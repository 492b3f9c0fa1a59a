//! IPv4 subnet selection for new networks and automatic expansion of exhausted networks.

use ipnet::Ipv4Net;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{Network, Node};

use super::AllocationError;
use super::address_pool::ipv4_pools;
use super::free_subnet::{UsedRanges, describe_overlapping_routes};
use crate::pass::Pass;

/// Minimum prefix length of a subnet added by expansion, which limits it to 65,536 addresses.
const MIN_EXPANSION_PREFIX_LEN: u8 = 16;
/// Maximum number of addresses in the ingress network, which identifies each node by a 16-bit
/// number. Two values are reserved.
const MAX_INGRESS_ADDRESSES: u64 = (1 << 16) - 2;

/// Returns whether subnets can be allocated. In a new cluster, allocation waits until the first
/// node has reported its host routes.
pub(crate) fn host_routes_reported(pass: &Pass<'_>) -> bool {
    // Allocation does not wait if there is no node that could report routes.
    let has_no_nodes = pass.all_nodes().next().is_none();
    has_no_nodes || pass.all_nodes().any(|node| node.is_ready() || has_described_itself(node))
}

fn has_described_itself(node: &Node) -> bool {
    node.description.as_ref().is_some_and(|description| description.platform.is_some())
}

/// Returns a free subnet from the cluster's IPv4 pools. `name` is the network name used in
/// warnings.
pub(crate) fn find_free_subnet(pass: &Pass<'_>, name: &str) -> Option<Ipv4Net> {
    let (pools, prefix_len) = ipv4_pools(pass);
    select_subnet(pass, name, |used| {
        pools.iter().find_map(|pool| used.find_free(*pool, prefix_len))
    })
}

/// Selects a free subnet with `find`. If host routes cover every candidate, ignores them, because a
/// network that shadows some routes is preferable to no network.
fn select_subnet(
    pass: &Pass<'_>,
    name: &str,
    find: impl Fn(&UsedRanges) -> Option<Ipv4Net>,
) -> Option<Ipv4Net> {
    if let Some(subnet) = find(&UsedRanges::new(pass)) {
        return Some(subnet);
    }

    let (pools, _) = ipv4_pools(pass);
    let subnet = find(&UsedRanges::ignoring_routes(pass, &pools))?;
    let routes = describe_overlapping_routes(pass, &pools);
    tracing::warn!(
        network = name,
        %subnet,
        routes,
        "all free subnets overlap host routes; containers will be unable to reach the \
         overlapped destinations"
    );
    Some(subnet)
}

/// Returns whether the network can be expanded automatically. LAN networks and networks with
/// explicit subnets cannot.
pub(crate) fn can_expand(network: &Network) -> bool {
    !network.driver().is_lan() && network.configured_subnets().is_empty()
}

/// Adds a subnet to the network. If possible, the new subnet doubles the network's size, which
/// keeps the number of subnets small. Existing subnets and addresses are unchanged.
pub(crate) fn expand_network(pass: &mut Pass<'_>, network_id: &Id<Network>) -> Option<Ipv4Net> {
    let mut network = pass.network(network_id).filter(|network| can_expand(network))?.clone();

    // To double the network, the new subnet must be as large as all existing ones together.
    let current_size: u64 = network.subnets().iter().map(address_count).sum();
    let host_bits = current_size.max(1).next_power_of_two().ilog2();
    let doubling_prefix_len = 32_u32.saturating_sub(host_bits);
    let min_prefix_len = u8::try_from(doubling_prefix_len)
        .unwrap_or(MIN_EXPANSION_PREFIX_LEN)
        .max(MIN_EXPANSION_PREFIX_LEN);
    let (pools, default_prefix_len) = ipv4_pools(pass);
    let max_prefix_len = default_prefix_len.max(min_prefix_len);

    // Try the largest subnet first.
    let subnet = select_subnet(pass, network.name(), |used| {
        for prefix_len in min_prefix_len..=max_prefix_len {
            for subnet in pools.iter().filter_map(|pool| used.find_free(*pool, prefix_len)) {
                let new_size = current_size + address_count(&subnet);
                if !network.is_ingress() || new_size <= MAX_INGRESS_ADDRESSES {
                    return Some(subnet);
                }
            }
        }
        None
    })?;

    network.extra_subnets.push(subnet.to_string());
    pass.networks.insert(network.id().to_owned(), network);
    Some(subnet)
}

fn address_count(subnet: &Ipv4Net) -> u64 {
    1 << (32 - subnet.prefix_len())
}

/// Returns the reason that the network with this name has no subnet.
pub(crate) fn no_subnet_error(pass: &Pass<'_>, network: String) -> AllocationError {
    if !host_routes_reported(pass) {
        return AllocationError::AwaitingHostRoutes { network };
    }

    let (pools, prefix_len) = ipv4_pools(pass);
    AllocationError::NoFreeSubnet { network, pools, prefix_len }
}
