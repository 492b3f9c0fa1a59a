//! Connects running tasks to further networks when users ask for it. The allocator gives the addresses; the passes take them
//! back when the task has ended or left.

mod attachments;

use swarm_api::{Network, NetworkAttachment, Node, Task};
use swarm_raft_store::View;

use super::allocate::{Pools, allocate_address};
use super::pass::Pass;
use super::pass::cache::PassCache;

/// The result of connecting a task.
pub(crate) struct ConnectResult {
    pub(crate) task: Task,
    /// Its node, if that comes into the network too.
    pub(crate) node: Option<Node>,
    /// The network, if it had to grow.
    pub(crate) network: Option<Network>,
}

/// Knows which addresses are taken. Reads the whole state once, and then only what has changed.
pub(crate) struct Connector(PassCache);

impl Connector {
    pub(crate) fn new(view: &View) -> Self {
        Self(PassCache::new(view))
    }

    /// The task with one more network. If no address can be had, why.
    pub(crate) fn connect(
        &mut self,
        view: &View,
        task: &Task,
        attachment: NetworkAttachment,
    ) -> Result<ConnectResult, String> {
        self.0.update(view);
        let mut no_ids = String::new;
        let mut pass = Pass::new(&self.0, 0, &mut no_ids);
        let mut pools = Pools::new(&pass);
        let address =
            allocate_address(&mut pass, &mut pools, &task.node_id, &attachment.network_id)?;
        let mut task = task.clone();
        task.networks.push(NetworkAttachment { address, ..attachment });
        let node = pass.nodes.into_values().next();
        Ok(ConnectResult { task, node, network: pass.networks.into_values().next() })
    }
}
