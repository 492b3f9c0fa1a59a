//! Choosing IPv4 subnets for networks, and further ones for those that are full.

use ipnet::Ipv4Net;
use swarm_api::object::Stored;
use swarm_api::{Driver, Network, Node};

use super::address_pool::ipv4_pools;
use super::free_subnet::{UsedRanges, describe_overlapping_routes};
use crate::reconcile::pass::Pass;

/// Shortest prefix of a subnet that a full network gets in addition.
const MIN_EXPANSION_PREFIX_LEN: u8 = 16;
/// The ingress network tells nodes apart by 16 bits, two numbers of which mean something else.
const MAX_INGRESS_ADDRESSES: u64 = (1 << 16) - 2;

/// The first node of a new cluster has not said yet what its host reaches: the first networks wait for that moment.
pub(crate) fn host_routes_reported(pass: &Pass<'_>) -> bool {
    let mut nodes = pass.all_nodes().peekable();
    let has_description = |n: &Node| n.description.as_ref().is_some_and(|d| d.platform.is_some());
    nodes.peek().is_none() || nodes.any(|node| node.is_ready() || has_description(node))
}

pub(crate) fn free_subnet(pass: &Pass<'_>, name: &str) -> Option<Ipv4Net> {
    let (pools, prefix_len) = ipv4_pools(pass);
    choose(pass, name, |used| pools.iter().find_map(|pool| used.find_free(*pool, prefix_len)))
}

/// What `find` takes of what is free. Where hosts reach everything else by routes of their own, a network from which some of that
/// is out of reach is better than none.
fn choose(
    pass: &Pass<'_>,
    name: &str,
    find: impl Fn(&UsedRanges) -> Option<Ipv4Net>,
) -> Option<Ipv4Net> {
    find(&UsedRanges::new(pass)).or_else(|| {
        let (pools, _) = ipv4_pools(pass);
        let subnet = find(&UsedRanges::ignoring_routes(pass, &pools))?;
        let routes = describe_overlapping_routes(pass, &pools);
        tracing::warn!(
            network = name,
            %subnet,
            routes,
            "no subnet is free of the hosts' routes: containers cannot reach what lies behind them"
        );
        Some(subnet)
    })
}

/// Whether the network gets another subnet when it is full: not if somebody has said which ones it has.
pub(crate) fn can_expand(network: &Network) -> bool {
    network.driver() != Driver::Macvlan && network.configured_subnets().is_empty()
}

/// Gives the network a further subnet. That is as large as all it has had, if there is one: so it has few of them, whatever
/// its size. What it has stays as it is, and so do all who have addresses there.
pub(crate) fn expand(pass: &mut Pass<'_>, network_id: &str) -> Option<Ipv4Net> {
    let mut network = pass.network(network_id).filter(|network| can_expand(network))?.clone();
    let current_size: u64 = network.subnets().iter().map(address_count).sum();
    let doubling_len =
        32_u32.saturating_sub(current_size.max(1).next_power_of_two().trailing_zeros());
    let min_len = u8::try_from(doubling_len)
        .unwrap_or(MIN_EXPANSION_PREFIX_LEN)
        .max(MIN_EXPANSION_PREFIX_LEN);
    let (pools, prefix_len) = ipv4_pools(pass);
    let fits = |net: &Ipv4Net| {
        !network.is_ingress() || current_size + address_count(net) <= MAX_INGRESS_ADDRESSES
    };
    let subnet = choose(pass, network.name(), |used| {
        let free = |len| pools.iter().filter_map(move |pool| used.find_free(*pool, len));
        (min_len..=prefix_len.max(min_len)).find_map(|len| free(len).find(fits))
    })?;
    network.extra_subnets.push(subnet.to_string());
    pass.networks.insert(network.id.clone(), network);
    Some(subnet)
}

fn address_count(subnet: &Ipv4Net) -> u64 {
    1 << (32 - subnet.prefix_len())
}

/// What to say when there was no subnet for a network.
pub(crate) fn no_subnet_message(pass: &Pass<'_>, name: &str) -> String {
    if !host_routes_reported(pass) {
        return format!("network {name} gets its subnet when a node has registered");
    }
    let (pools, prefix_len) = ipv4_pools(pass);
    let pools: Vec<String> = pools.iter().map(ToString::to_string).collect();
    format!(
        "no subnet is free for network {name} (pool {}, /{prefix_len} each): \
         remove networks that are not used or create it with --subnet",
        pools.join(", ")
    )
}
