//! Adds the ingress network to the existing tasks of a service that the HTTP proxies must reach, so
//! that its first route replaces no task.

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{NetworkAttachment, Service, Task};
use swarm_raft_store::View;

use super::AllocationError;
use super::pool::IpPools;
use super::task::allocate_address;
use crate::pass::Pass;
use crate::pass::cache::PassCache;
use crate::slot::ingress_network;
use crate::slot::new_task::route_ports;
use crate::slot::up_to_date::matches_spec;

/// Gives each assigned task that lacks the ingress network a `dynamic` attachment to it, which the
/// task's node then applies. Outdated tasks are left out, because they may not serve the route.
pub(crate) fn join_ingress(
    pass: &mut Pass<'_>,
    pools: &mut Option<IpPools>,
    service_id: &Id<Service>,
) -> Result<(), AllocationError> {
    let Some(service) = pass.service(service_id).filter(|service| service.is_proxied()) else {
        return Ok(());
    };
    let Some(ingress) = ingress_network(pass) else { return Ok(()) };
    let ingress_id = ingress.id.clone();
    let ports = route_ports(service);

    let mut unattached: Vec<Task> = Vec::new();
    for task in pass.tasks_of_service(service_id) {
        if task.should_run()
            && task.occupies_node()
            && task.networks.iter().all(|attachment| attachment.network_id != ingress_id)
            && matches_spec(pass, service, task)
        {
            unattached.push(task.clone());
        }
    }

    for mut task in unattached {
        let Some(node_id) = task.node_id() else { continue };
        let pools = pools.get_or_insert_with(|| IpPools::new(pass));
        let address = allocate_address(pass, pools, node_id, Id::new(&ingress_id))?;

        // The task may still list an earlier ingress network, which its node could not set up.
        task.networks.retain(|attachment| {
            pass.networks_with_removed().any(|network| network.id == attachment.network_id)
        });
        task.networks.push(NetworkAttachment {
            network_id: ingress_id.clone(),
            address,
            dynamic: true,
            ..NetworkAttachment::default()
        });
        task.route_ports.clone_from(&ports);
        pass.put_task(task);
    }
    Ok(())
}

/// Returns the reason why `task` cannot get an address in the ingress network, if it needs one.
pub fn ingress_address_error(view: &View, task: &Task) -> Option<AllocationError> {
    let ingress_id = &view.ingress_network()?.id;
    if task.networks.iter().any(|attachment| attachment.network_id == *ingress_id) {
        return None;
    }

    // The pass is discarded. It creates no tasks, so it needs neither IDs nor the time.
    let mut no_ids = String::new;
    let cache = PassCache::new(view);
    let mut pass = Pass::new(&cache, UnixTime::EPOCH, &mut no_ids);
    let mut pools = IpPools::new(&pass);
    allocate_address(&mut pass, &mut pools, task.node_id()?, Id::new(ingress_id)).err()
}
