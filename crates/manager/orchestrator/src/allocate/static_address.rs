//! Static addresses of tasks. The service reserves its addresses, and successive tasks of the
//! service share them.

use std::net::IpAddr;

use swarm_api::id::Id;
use swarm_api::{Network, NetworkAttachmentConfig, Service, Task, TaskState};

use super::AllocationError;
use super::pool::{IpPools, network_name};
use crate::pass::Pass;
use crate::slot::Slot;
use crate::slot::node_condition::may_be_running;

/// Fails if one of the task's static addresses cannot be assigned to it yet.
pub(super) fn check_available(
    pass: &Pass<'_>,
    pools: &mut IpPools,
    service: &Service,
    task: &Task,
) -> Result<(), AllocationError> {
    for config in task.spec.iter().flat_map(|spec| &spec.networks) {
        for address in config.static_addresses() {
            let network_id = config.network_id();
            let is_reserved = has_address(service.networks(), network_id, address);
            let own_tasks = pass.tasks_of_service(service.id());
            let holders: Vec<&Task> =
                own_tasks.filter(|other| holds_address(other, network_id, address)).collect();

            // The service's reservation and its own tasks are expected. Any further user belongs
            // to another service, a node or a container.
            let own_users = holders.len() + usize::from(is_reserved);
            let has_foreign_user = pools.count_users(pass, network_id, address)? > own_users;

            if has_foreign_user
                || holders.iter().any(|holder| may_run_concurrently(pass, task, holder))
            {
                let network = network_name(pass, network_id);
                return Err(AllocationError::StaticAddressHeld { address, network });
            }
        }
    }
    Ok(())
}

/// Returns whether `holder` could still be running when `task` starts. A replacement does not
/// start until the previous task of its slot has stopped, so those two can share an address.
fn may_run_concurrently(pass: &Pass<'_>, task: &Task, holder: &Task) -> bool {
    let waits_for_holder =
        task.desired_state() == TaskState::Ready && Slot::for_task(holder) == Slot::for_task(task);
    may_be_running(pass, holder) && !waits_for_holder
}

/// Returns whether the task has a static address that the service no longer has.
pub(crate) fn has_obsolete_address(service: &Service, task: &Task) -> bool {
    task.spec.iter().flat_map(|spec| &spec.networks).any(|config| {
        let mut addresses = config.static_addresses();
        addresses.any(|address| !has_address(service.networks(), config.network_id(), address))
    })
}

fn has_address(
    configs: &[NetworkAttachmentConfig],
    network_id: &Id<Network>,
    address: IpAddr,
) -> bool {
    let on_network = configs.iter().filter(|config| config.network_id() == network_id);
    on_network.flat_map(NetworkAttachmentConfig::static_addresses).any(|other| other == address)
}

/// Returns whether the task is assigned to a node and has the address, whether static or not.
pub fn holds_address(task: &Task, network_id: &Id<Network>, address: IpAddr) -> bool {
    let is_held = match address {
        IpAddr::V4(_) => task
            .networks
            .iter()
            .any(|a| a.network_id() == network_id && a.address.parse() == Ok(address)),
        IpAddr::V6(_) => task.spec.iter().any(|s| has_address(&s.networks, network_id, address)),
    };
    is_held && task.occupies_node()
}
