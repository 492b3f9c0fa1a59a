//! Creates the controllers of this node's tasks, and describes the node to the managers.

use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_api::{NodeDescription, Task};

use crate::networks::HostNetwork;
use crate::tasks::controller::{Executor, TaskController};

use super::{ContainerController, NodeContext, access};

/// Creates the task controllers of this node.
pub struct NodeExecutor(pub(super) Arc<NodeContext>);

impl NodeExecutor {
    pub fn new(context: NodeContext) -> Self {
        Self(Arc::new(context))
    }
}

impl Executor for NodeExecutor {
    fn describe(&self) -> BoxFuture<'_, NodeDescription> {
        Box::pin(async move {
            // Prefer the cached host network state. A refresh can block on network updates, which
            // would delay heartbeats.
            let cached = self.0.networks.host_network().borrow().clone();
            let host = if cached == HostNetwork::default() {
                self.0.networks.refresh_host_network().await
            } else {
                cached
            };

            let tunnel_keys = self.0.networks.tunnel_keys().borrow().clone();
            self.0.node_info.plugins.refresh().await;

            let assignments = self.0.assignments.borrow().clone().unwrap_or_default();
            let isolated = self.0.networks.dead_paths(&assignments).is_isolated;

            NodeDescription {
                data_path_mtu: host.mtu,
                relayed_paths: self.0.networks.relayed_paths(),
                isolated,
                tunnel_keys,
                host_routes: host.routes.iter().map(ToString::to_string).collect(),
                interface_addrs: host.addresses.iter().map(ToString::to_string).collect(),
                port_owners: host.port_owners,
                floating_addresses: host.floating_addresses,
                firewall_blocks: host.firewall_blocks,
                closed_ports: host.closed_ports,
                cdi_devices: access::cdi_devices(&self.0.engine).await,
                ..access::with_runtimes(self.0.node_info.describe(), &self.0.engine)
            }
        })
    }

    fn controller(&self, task: &Task) -> Arc<dyn TaskController> {
        Arc::new(ContainerController::new(self.0.clone(), task))
    }
}
