//! The sandbox of a task: its networks, addresses and host ports.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use swarm_api::id::IdBuf;
use swarm_api::{Network, NetworkAttachment, stack};
use swarm_engine::Phase;
use swarm_overlay_net::{HostPort, Member, NetError, Sandbox, UsernsConfig};
use swarm_sandbox::network::DEFAULT_NETWORK_NAME;
use swarm_sandbox::{AddressRequest, SandboxError};

use crate::networks::interface::interfaces;
use crate::networks::{NetworkAddress, NetworksError, SandboxSpec};
use crate::tasks::controller::StepError;

use super::create::CreateError;
use super::{ContainerController, fatal, host_ports, spec};

/// Occasion on which a task's sandbox is set up.
pub(super) enum SandboxSetup {
    /// The container is about to be created, in a private user namespace if one is given.
    Create(Option<UsernsConfig>),
    /// The sandbox exists, and its networks may have changed.
    Update,
    /// A previous daemon created the sandbox, which is restored without waiting for the managers.
    Resume,
}

impl ContainerController {
    /// Returns whether the task is connected to networks through its own sandbox.
    pub(super) fn has_sandbox(&self) -> bool {
        !matches!(self.first_network_target(), Some("host" | "none")) && !self.joins_network()
    }

    pub(super) fn first_network_target(&self) -> Option<&str> {
        self.network_targets().next()
    }

    /// Returns the networks named in the task spec, including `host`, `none` and `bridge`.
    fn network_targets(&self) -> impl Iterator<Item = &str> {
        self.task.spec.iter().flat_map(|spec| &spec.networks).map(|network| network.target.as_str())
    }

    /// Creates or updates the task's sandbox.
    pub(super) async fn ensure_sandbox(&self, setup: SandboxSetup) -> Result<Sandbox, CreateError> {
        let resumed = matches!(setup, SandboxSetup::Resume);
        let service_id = self.task.service_id();
        if !resumed && !self.node.networks.wait_for_policy(service_id, &self.node.assignments).await
        {
            let message = "waiting for the node to apply the network policy";
            return Err(StepError::Temporary(message.to_owned()).into());
        }

        let userns = match setup {
            SandboxSetup::Create(userns) => userns,
            SandboxSetup::Update | SandboxSetup::Resume => None,
        };

        let spec = SandboxSpec {
            attachments: self.attachments()?,
            dynamic_networks: self.dynamic_networks(),
            interfaces: self.task.spec.as_deref().map(interfaces).unwrap_or_default(),
            static_ipv6: self.static_ipv6(),
            userns,
            bridge_address: self.bridge_address(),
            // Do not publish the ports before the container starts, because the previous task may
            // still hold them.
            host_ports: if self.is_running() { self.requested_host_ports()? } else { Vec::new() },
            proxy_protocol_ports: self.proxy_protocol_ports(),
            stack: spec::non_empty(stack::namespace(self.task.service_annotations.as_ref())),
            dns: self.container_spec()?.dns.clone().unwrap_or_default(),
            member: self.member(),
            resumed,
        };

        let sandbox = self.node.networks.ensure_sandbox(self.task.id(), spec).await;
        let sandbox = sandbox.map_err(|error| match error {
            NetworksError::Sandbox(SandboxError::Net(NetError::UserNamespace(_))) => {
                CreateError::UserNamespace(error.to_string())
            }
            // The managers will send either the policy or the task's shutdown.
            NetworksError::Sandbox(SandboxError::Net(NetError::MissingPolicy(_))) => {
                StepError::Temporary(error.to_string()).into()
            }
            other => fatal(other).into(),
        })?;

        self.record_ports(&sandbox.host_ports);
        Ok(sandbox)
    }

    /// Returns the task's service as last assigned. It may have gained or lost its network policy
    /// since this controller was created.
    fn member(&self) -> Member {
        let assignments = self.node.assignments.borrow().clone();
        let assigned = assignments.as_ref().and_then(|assigned| assigned.tasks.get(self.task.id()));
        let needs_policy =
            assigned.map_or(self.task.needs_network_policy, |task| task.needs_network_policy);
        Member { needs_policy, ..crate::networks::policy::member(&self.task) }
    }

    /// Forwards the requested host ports to the task.
    pub(super) async fn publish_ports(&self) -> Result<(), StepError> {
        let ports = self.requested_host_ports()?;
        if ports.is_empty() || !self.has_sandbox() {
            return Ok(());
        }

        let service = self.task.service_name();
        if !self.node.networks.wait_for_port_handover(service, &self.node.assignments).await {
            let message = "waiting for the node to apply the port handover";
            return Err(StepError::Temporary(message.to_owned()));
        }

        let sandbox = self.node.networks.publish_ports(self.task.id(), &ports).await;
        self.record_ports(&sandbox.map_err(fatal)?.host_ports);
        Ok(())
    }

    fn record_ports(&self, ports: &[HostPort]) {
        let bound = ports.iter().map(host_ports::to_port_config).collect();
        *self.host_ports.lock() = bound;
    }

    fn is_running(&self) -> bool {
        self.find_container().is_some_and(|container| container.phase == Phase::Running)
    }

    pub(super) fn networks(&self) -> Vec<NetworkAttachment> {
        self.networks.lock().clone()
    }

    fn dynamic_networks(&self) -> BTreeSet<IdBuf<Network>> {
        let dynamic = self.networks().into_iter().filter(|network| network.dynamic);
        dynamic.map(|network| network.network_id().to_owned()).collect()
    }

    /// Returns the task's network IDs, each with its address unless this node allocates it.
    fn attachments(&self) -> Result<Vec<NetworkAddress>, StepError> {
        let mut attachments = Vec::new();
        for network in self.networks() {
            let address = &network.address;
            let parsed = match address.parse() {
                Ok(parsed) => Some(parsed),
                Err(_) if address.is_empty() => None,
                Err(_) => return Err(fatal(format!("invalid address \"{address}\""))),
            };
            attachments.push((network.network_id().to_owned(), parsed));
        }
        Ok(attachments)
    }

    /// Returns the kind of address that the task needs on the `bridge` network. A task without
    /// networks uses the bridge only for external connectivity, so it is isolated from the other
    /// containers.
    fn bridge_address(&self) -> Option<AddressRequest> {
        if self.network_targets().any(|target| target == DEFAULT_NETWORK_NAME) {
            return Some(AddressRequest::Dynamic);
        }
        if self.first_network_target() == Some("none") {
            return None;
        }

        // A `dynamic` network was connected to the running task. It does not replace the bridge,
        // so only the networks in the spec count.
        let has_spec_network = self.networks().iter().any(|network| !network.dynamic);
        if has_spec_network { None } else { Some(AddressRequest::Isolated) }
    }

    /// Returns the target port and published address of each PROXY protocol port. The node that
    /// accepted the connection is unknown, so this node's address is used.
    fn proxy_protocol_ports(&self) -> Vec<(u16, SocketAddrV4)> {
        let node_address =
            self.node.node_info.data_path_addr.parse().unwrap_or(Ipv4Addr::UNSPECIFIED);

        let mut ports = Vec::new();
        for port in self.endpoint_ports().iter().filter(|port| port.proxy) {
            let Ok(published) = u16::try_from(port.published) else { continue };
            let Ok(target) = u16::try_from(port.target) else { continue };
            let address = port.host_ip.parse().unwrap_or(node_address);
            ports.push((target, SocketAddrV4::new(address, published)));
        }
        ports
    }

    fn requested_host_ports(&self) -> Result<Vec<HostPort>, StepError> {
        host_ports::requested(self.endpoint_ports()).map_err(fatal)
    }
}
