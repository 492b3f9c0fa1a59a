//! Address and subnet usage reports for users, computed with the allocator's own logic.

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Driver, Network, NetworkUsage, PoolUsage, Service};
use swarm_raft_store::View;

use super::address_pool::ipv4_pools;
use super::free_subnet::{UsedRanges, subnet_count};
use super::ipv6;
use super::pool::IpPools;
use super::service::service_networks;
use super::subnet::can_expand;
use crate::pass::Pass;
use crate::pass::cache::PassCache;

/// A service and the number of replicas that it would have after scaling.
pub type ScaleProjection<'a> = (&'a Service, u64);

/// Allocated and free addresses of a cluster.
#[derive(Debug)]
pub struct AddressUsage {
    /// Sorted by name.
    pub networks: Vec<NetworkUsage>,
    pub pools: Vec<PoolUsage>,
}

/// Returns the usage of all networks and pools, including the maximum additional demand of
/// `projection`.
pub fn address_usage(view: &View, projection: Option<ScaleProjection<'_>>) -> AddressUsage {
    // The pass is only read. It creates no tasks, so it needs neither IDs nor the time.
    let mut no_ids = String::new;
    let cache = PassCache::new(view);
    let pass = Pass::new(&cache, UnixTime::EPOCH, &mut no_ids);
    let mut pools = IpPools::new(&pass);

    let mut networks: Vec<NetworkUsage> =
        pass.all_networks().map(|network| network_usage(&pass, &mut pools, network)).collect();
    networks.sort_by(|a, b| a.name.cmp(&b.name));

    if let Some(projection) = projection {
        add_projection(&pass, projection, &mut networks);
    }
    AddressUsage { networks, pools: pool_usages(&pass) }
}

fn network_usage(pass: &Pass<'_>, pools: &mut IpPools, network: &Network) -> NetworkUsage {
    let in_network = |id: &Id<Network>, address: &str| id == network.id() && !address.is_empty();

    let vips = pass.all_services().flat_map(|s| &s.endpoint).flat_map(|e| &e.virtual_ips);
    let services = vips.filter(|vip| in_network(vip.network_id(), &vip.address)).count() as u64;

    let of_nodes = pass.all_nodes().flat_map(|node| &node.attachments);
    let nodes = of_nodes.filter(|a| in_network(a.network_id(), &a.address)).count() as u64;

    // Standalone containers are reported as tasks.
    let of_tasks = pass.all_tasks().filter(|t| !t.is_terminal()).flat_map(|t| &t.networks);
    let of_containers = pass.all_nodes().flat_map(|node| &node.container_attachments);
    let tasks = of_tasks.filter(|a| in_network(a.network_id(), &a.address)).count() as u64
        + of_containers.filter(|a| in_network(a.network_id(), &a.address)).count() as u64;

    let pool = pools.get(pass, network.id());
    let (size, free) = pool.map_or((0, 0), |pool| (pool.size(), pool.free_count()));
    let mut subnets: Vec<String> = network.subnets().iter().map(ToString::to_string).collect();
    subnets.extend(network.ipv6_subnet().map(|net| net.to_string()));

    NetworkUsage {
        network_id: network.id.clone(),
        name: network.name().to_owned(),
        subnets,
        size,
        services,
        nodes,
        tasks,
        // Addresses that are neither free nor held by an object, such as the gateway.
        reserved: (size - free).saturating_sub(services + nodes + tasks),
        free,
        auto_expand: can_expand(network),
        ..NetworkUsage::default()
    }
}

/// Adds one address per additional task and one per node that would be newly attached to the
/// network.
fn add_projection(
    pass: &Pass<'_>,
    (service, replicas): ScaleProjection<'_>,
    networks: &mut [NetworkUsage],
) {
    let Some(current_replicas) = service.replicas() else { return };
    let additional_replicas = replicas.saturating_sub(current_replicas);

    for id in service_networks(pass, service).unwrap_or_default() {
        let Some(usage) = networks.iter_mut().find(|u| u.network_id == id.as_str()) else {
            continue;
        };
        let is_overlay = pass.network(&id).is_some_and(|n| n.driver() == Driver::Overlay);
        let new_nodes = pass.all_nodes().filter(|node| {
            is_overlay
                && node.is_available()
                && node.attachments.iter().all(|a| a.network_id() != id)
        });
        usage.additional_tasks = additional_replicas;
        usage.additional_nodes = additional_replicas.min(new_nodes.count() as u64);
    }
}

fn pool_usages(pass: &Pass<'_>) -> Vec<PoolUsage> {
    let (pools, default_prefix_len) = ipv4_pools(pass);
    let used = UsedRanges::new(pass);

    let mut all = Vec::new();
    for pool in pools {
        let prefix_len = default_prefix_len.max(pool.prefix_len());
        all.push(PoolUsage {
            pool: pool.to_string(),
            prefix_length: prefix_len.into(),
            subnets: subnet_count(pool, prefix_len),
            free: used.count_free(pool, prefix_len),
        });
    }

    let pool = ipv6::ipv6_pool(pass);
    let used =
        pass.all_networks().filter_map(ipv6::claimed_subnet).filter(|net| pool.contains(net));
    let subnets = ipv6::subnet_count(pool);
    all.push(PoolUsage {
        pool: pool.to_string(),
        prefix_length: ipv6::PREFIX_LEN.into(),
        subnets,
        free: subnets.saturating_sub(used.count() as u64),
    });
    all
}
