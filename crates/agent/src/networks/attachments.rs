//! Resolves a task's networks to data plane attachments, including the networks that have no table:
//! macvlan and ipvlan networks (*LAN* networks), and networks that each node configures from its
//! own config-only network. The node's local version of such a network is called an *instance*.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{Network, NetworkAssignment, Task};
use swarm_overlay_net::{Attachment, LanNetwork, LanOptions, NetError};
use swarm_sandbox::{AddressRequest, InstanceSpec, SandboxError};

use super::interface::configure;
use super::{ApplyError, Networks, NetworksError, SandboxSpec, plan};

/// A network that has no kernel state until a task is attached.
#[derive(Debug, Clone)]
pub(super) enum OnDemandNetwork {
    /// A macvlan or ipvlan network whose addresses the managers allocate, with all of its subnets.
    Lan(LanNetwork, Vec<Ipv4Net>),
    /// A network whose settings and addresses come from this node's config-only network.
    Instance(InstanceSpec),
}

impl OnDemandNetwork {
    /// Returns `None` for a network that has a table.
    pub(super) fn parse(network: &NetworkAssignment) -> Result<Option<Self>, ApplyError> {
        let Some(spec) = &network.spec else { return Ok(None) };
        if spec.is_configured_per_node() {
            return Ok(Some(Self::Instance(InstanceSpec {
                name: network.name.clone(),
                driver: spec.driver.clone(),
                config_from: spec.config_from.clone(),
                is_internal: spec.internal,
            })));
        }

        let Some(options) = LanOptions::parse(&spec.driver, &spec.driver_opts)? else {
            return Ok(None);
        };
        let (lan, subnets) = plan::lan_network(network, options)?;
        Ok(Some(Self::Lan(lan, subnets)))
    }

    /// Returns the subnets, or nothing if only the node knows them.
    pub(super) fn subnets(&self) -> Vec<Ipv4Net> {
        match self {
            Self::Lan(_, subnets) => subnets.clone(),
            Self::Instance(_) => Vec::new(),
        }
    }
}

impl Networks {
    /// Returns the address that this node has allocated for a task in a network that is configured
    /// per node.
    pub fn instance_address(
        &self,
        network_id: &Id<Network>,
        task_id: &Id<Task>,
    ) -> Option<Ipv4Addr> {
        let instance = self.sandboxes().instance(network_id)?;
        self.sandboxes().address(&instance.id, task_id)
    }

    /// Returns all addresses that this node has allocated for a task, each with its network ID.
    pub fn instance_addresses(&self, task: &Task) -> Vec<(IdBuf<Network>, Ipv4Addr)> {
        let mut addresses = Vec::new();
        for attachment in &task.networks {
            let network_id = attachment.network_id();
            if let Some(address) = self.instance_address(network_id, task.id()) {
                addresses.push((network_id.to_owned(), address));
            }
        }
        addresses
    }

    /// Returns the attachments of a task to its swarm-scoped networks.
    pub(super) async fn resolve_attachments(
        &self,
        task_id: &Id<Task>,
        spec: &SandboxSpec,
    ) -> Result<Vec<Attachment>, NetworksError> {
        let ids_with_table = self.shared.net.network_ids().await;
        let lan_attachments = self.shared.net.lan_attachments(task_id).await;

        let mut attachments = Vec::new();
        for (id, address) in &spec.attachments {
            let network = self.shared.on_demand.lock().get(id).cloned();
            let is_instance = matches!(network, Some(OnDemandNetwork::Instance(_)))
                || self.sandboxes().instance(id).is_some();
            // In an instance, the address must go through this node's allocator, even if the task
            // requests a specific one.
            let address = match *address {
                Some(address) if !is_instance => address,
                requested => {
                    let attachment = self.attach_instance(id, network, task_id, requested).await?;
                    attachments.push(configure(attachment, spec.interfaces.get(id)));
                    continue;
                }
            };

            let mut attachment =
                configure(Attachment::new(id.as_str(), address), spec.interfaces.get(id));
            attachment.extra.extend(spec.static_ipv6.get(id).copied().map(IpAddr::V6));
            attachment.dynamic = spec.dynamic_networks.contains(id);

            let has_table = ids_with_table.iter().any(|other| other == id.as_str());
            let existing_lan = lan_attachments.iter().find(|lan| lan.network_id == id.as_str());
            if has_table {
                attachments.push(attachment);
            } else if let Some(existing) = existing_lan {
                // The sandbox is already attached to this LAN network, so keep its settings.
                attachments.push(existing.clone());
            } else if let Some(OnDemandNetwork::Lan(mut lan, subnets)) = network {
                let subnet = subnets.into_iter().find(|subnet| subnet.contains(&address));
                lan.subnet = subnet.unwrap_or(lan.subnet);
                attachments.push(Attachment { lan: Some(lan), ..attachment });
            } else if !spec.resumed {
                // A resumed task skips an unknown network, which the managers may not have sent
                // yet. For any other task, it is an error.
                return Err(NetError::UnknownNetwork(id.to_string()).into());
            }
        }

        Ok(attachments)
    }

    /// Allocates an address in a network that this node configures, and returns the attachment.
    async fn attach_instance(
        &self,
        id: &Id<Network>,
        network: Option<OnDemandNetwork>,
        task_id: &Id<Task>,
        address: Option<Ipv4Addr>,
    ) -> Result<Attachment, NetworksError> {
        let spec = match &network {
            Some(OnDemandNetwork::Instance(spec)) => Some(spec),
            _ => None,
        };
        let request = address.map_or(AddressRequest::Dynamic, AddressRequest::Static);
        let allocated =
            self.sandboxes().allocate_in_instance((id.as_str(), spec), task_id, request).await;
        let (instance, address) = allocated.map_err(|error| NetworksError::Instance {
            network: spec.map_or(id.as_str(), |spec| &spec.name).to_owned(),
            error: Box::new(error),
        })?;

        let attachment = Attachment::new(instance.data_plane_id(), address);
        Ok(Attachment { lan: instance.lan_network(address), ..attachment })
    }

    /// Checks that this node can attach tasks to a network that has no table.
    pub(super) async fn check_on_demand(
        &self,
        network: &OnDemandNetwork,
    ) -> Result<(), SandboxError> {
        let options = match network {
            OnDemandNetwork::Lan(lan, _) => Some(lan.options.clone()),
            OnDemandNetwork::Instance(spec) => {
                let options = self.sandboxes().instance_options(spec)?;
                LanOptions::parse(&options.driver, &options.request.options)?
            }
        };

        match options {
            Some(options) => Ok(self.shared.net.check_lan(&options).await?),
            None => Ok(()),
        }
    }
}
