//! Network addresses, host ports and ingress ports each have at most one owner.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Node, PublishMode, Service, Task, TaskState};
use swarm_raft_store::View;

use super::store::StoreInvariant;

#[derive(Default)]
pub struct UniqueAddresses;

impl StoreInvariant for UniqueAddresses {
    fn check(&mut self, view: &View) -> Result<(), String> {
        let mut owners: BTreeMap<String, &str> = BTreeMap::new();
        let mut claim = |resource: String, owner| match owners.insert(resource.clone(), owner) {
            Some(other) => {
                Err(format!("unique addresses: {other} and {owner} both own {resource}"))
            }
            None => Ok(()),
        };

        for service in view.all::<Service>() {
            let Some(endpoint) = &service.endpoint else { continue };
            for vip in &endpoint.virtual_ips {
                claim(format!("{} in {}", vip.address, vip.network_id), &service.id)?;
            }
            for port in endpoint.ports.iter().filter(|p| p.mode() == PublishMode::Ingress) {
                claim(format!("port {}/{}", port.published, port.protocol), &service.id)?;
            }
        }

        for node in view.all::<Node>() {
            for attachment in node.attachments.iter().filter(|a| !a.address.is_empty()) {
                claim(format!("{} in {}", attachment.address, attachment.network_id), &node.id)?;
            }
        }

        let active: Vec<&Task> = view
            .all::<Task>()
            .filter(|task| (TaskState::Assigned..=TaskState::Running).contains(&task.state()))
            .collect();

        // A removed service keeps its virtual IPs until its last task has stopped.
        let mut retained_vips = BTreeSet::new();
        for task in active.iter().filter(|task| view.get::<Service>(task.service_id()).is_none()) {
            let vips = task.endpoint.iter().flat_map(|e| &e.virtual_ips);
            retained_vips.extend(vips.map(|vip| (&vip.network_id, &vip.address, &task.service_id)));
        }
        for (network, address, service) in retained_vips {
            claim(format!("{address} in {network}"), service)?;
        }

        for task in active {
            for attachment in task.networks.iter().filter(|a| !a.address.is_empty()) {
                claim(format!("{} in {}", attachment.address, attachment.network_id), &task.id)?;
            }

            // Host ports are bound when a task starts. A task that was only prepared never bound
            // them, even if it has since been shut down, so its predecessor in the slot may still
            // hold them.
            if task.state() < TaskState::Starting && task.desired_state() != TaskState::Running {
                continue;
            }
            let ports = task.endpoint.iter().flat_map(|e| &e.ports);
            for port in ports.filter(|p| p.mode() == PublishMode::Host && p.published != 0) {
                let resource =
                    format!("port {}/{} of {}", port.published, port.protocol, task.node_id);
                claim(resource, &task.id)?;
            }
        }
        Ok(())
    }
}
