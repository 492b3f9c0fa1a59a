//! Connects running tasks to additional networks on request. Addresses come from the allocator and
//! are released by the orchestrator when the task terminates or disconnects.

mod attachments;

use swarm_api::time::UnixTime;
use swarm_api::{Network, NetworkAttachment, Node, Task};
use swarm_raft_store::View;

use super::allocate::{AllocationError, IpPools, allocate_address};
use super::pass::Pass;
use super::pass::cache::PassCache;

/// Result of connecting a task to a network.
pub struct ConnectResult {
    pub task: Task,
    /// The task's node, if it had to be attached too.
    pub node: Option<Node>,
    /// The network, if it was expanded.
    pub network: Option<Network>,
}

/// Allocates addresses outside the orchestrator's passes. Indexes the whole store once and then
/// updates the index incrementally.
pub struct NetworkConnector(PassCache);

impl NetworkConnector {
    /// Indexes the addresses in `view`. Takes time proportional to the number of tasks.
    pub fn new(view: &View) -> Self {
        Self(PassCache::new(view))
    }

    /// Attaches `task` to an additional network. Fails if no address is available.
    pub fn connect(
        &mut self,
        view: &View,
        task: &Task,
        attachment: NetworkAttachment,
    ) -> Result<ConnectResult, AllocationError> {
        self.0.update(view);
        // The pass only allocates addresses, so it needs neither IDs nor the time.
        let mut no_ids = String::new;
        let mut pass = Pass::new(&self.0, UnixTime::EPOCH, &mut no_ids);
        let mut pools = IpPools::new(&pass);

        let network_id = attachment.network_id();
        let address = match task.node_id() {
            Some(node_id) => allocate_address(&mut pass, &mut pools, node_id, network_id)?,
            None => pools.allocate(&mut pass, network_id)?,
        };

        let mut task = task.clone();
        task.networks.push(NetworkAttachment { address, ..attachment });

        // The pass has changed at most the task's node and the one network.
        let node = pass.nodes.into_values().next();
        let network = pass.networks.into_values().next();
        Ok(ConnectResult { task, node, network })
    }
}
