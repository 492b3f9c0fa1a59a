//! Registry of agents listening for log subscriptions.

use std::collections::HashMap;

use swarm_api::Node;
use swarm_api::id::{Id, IdBuf};
use swarm_rpc::SubscriptionMessage;
use tokio::sync::mpsc;

/// Capacity of an agent's request queue. Agents consume requests immediately, so a full queue
/// indicates a stuck agent.
const QUEUE_CAPACITY: usize = 256;

/// Open streams by node ID. A node's new stream replaces its previous one.
#[derive(Default)]
pub struct Listeners {
    senders: HashMap<IdBuf<Node>, mpsc::Sender<SubscriptionMessage>>,
}

impl Listeners {
    /// Registers a stream for the node.
    pub fn open(&mut self, node_id: &Id<Node>) -> mpsc::Receiver<SubscriptionMessage> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        self.senders.insert(node_id.to_owned(), sender);
        receiver
    }

    /// Queues `message` for the node. Returns whether it was queued.
    pub fn send(&mut self, node_id: &Id<Node>, message: SubscriptionMessage) -> bool {
        let Some(sender) = self.senders.get(node_id) else { return false };
        match sender.try_send(message) {
            Ok(()) => true,
            // The agent is stuck or disconnected. Dropping the sender forces it to reconnect.
            Err(_) => {
                self.senders.remove(node_id);
                false
            }
        }
    }

    /// Returns whether the node has an open stream.
    pub fn is_connected(&self, node_id: &Id<Node>) -> bool {
        self.senders.get(node_id).is_some_and(|sender| !sender.is_closed())
    }
}
