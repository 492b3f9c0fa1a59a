//! Static addresses of tasks. The service reserves its addresses, and successive tasks of the service share them (ADR 73).

use std::net::IpAddr;

use swarm_api::object::Stored;
use swarm_api::{NetworkAttachmentConfig, Service, Task, TaskState};

use super::pool::IpPools;
use crate::pass::Pass;
use crate::slot::Slot;
use crate::slot::node_condition::may_be_running;

/// Fails with a pending message if one of the task's static addresses cannot be assigned to it yet.
pub(super) fn check_available(
    pass: &Pass<'_>,
    pools: &mut IpPools,
    service: &Service,
    task: &Task,
) -> Result<(), String> {
    for config in task.spec.iter().flat_map(|spec| &spec.networks) {
        for address in config.static_addresses() {
            let network_id = config.target.as_str();
            let is_reserved = has_address(service.networks(), network_id, address);
            let own_tasks = pass.tasks_of_service(&service.id);
            let holders: Vec<&Task> =
                own_tasks.filter(|other| holds_address(other, network_id, address)).collect();
            // A replacement does not use the address until the orchestrator starts it, after its predecessor has stopped.
            let waits_for = |other: &Task| {
                task.desired_state() == TaskState::Ready
                    && Slot::for_task(other) == Slot::for_task(task)
            };
            let own_users = holders.len() + usize::from(is_reserved);
            if pools.count_users(pass, network_id, address)? > own_users
                || holders.iter().any(|other| may_be_running(pass, other) && !waits_for(other))
            {
                let name = pass.network(network_id).map_or(network_id, Stored::name);
                return Err(format!("waiting for address {address} of network {name} to be free"));
            }
        }
    }
    Ok(())
}

/// Returns whether the task has a static address that the service no longer has.
pub(crate) fn has_obsolete_address(service: &Service, task: &Task) -> bool {
    task.spec.iter().flat_map(|spec| &spec.networks).any(|config| {
        let mut addresses = config.static_addresses();
        addresses.any(|address| !has_address(service.networks(), &config.target, address))
    })
}

fn has_address(configs: &[NetworkAttachmentConfig], network_id: &str, address: IpAddr) -> bool {
    let on_network = configs.iter().filter(|config| config.target == network_id);
    on_network.flat_map(NetworkAttachmentConfig::static_addresses).any(|other| other == address)
}

/// Returns whether the task is assigned to a node and has the address, whether static or not.
pub fn holds_address(task: &Task, network_id: &str, address: IpAddr) -> bool {
    let is_held = match address {
        IpAddr::V4(_) => task
            .networks
            .iter()
            .any(|a| a.network_id == network_id && a.address.parse() == Ok(address)),
        IpAddr::V6(_) => task.spec.iter().any(|s| has_address(&s.networks, network_id, address)),
    };
    is_held && task.occupies_node()
}
