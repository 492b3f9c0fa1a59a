//! Session state shared with the rest of the node: the current connection and the latest message
//! from the managers.

use swarm_api::id::Id;
use swarm_api::{ApiClient, Node};
use swarm_rpc::SessionMessage;
use tokio::sync::watch;
use tonic::transport::Channel;

/// State published by the session for components that depend on the managers.
#[derive(Debug, Clone, Default)]
pub struct SessionState {
    /// Current session, or `None` while no manager is reachable.
    pub connection: Option<Connection>,
    /// Latest message from the managers about this node and the cluster.
    pub message: Option<SessionMessage>,
    /// Reason given by the managers if this node was permanently removed from the cluster.
    pub removal_reason: Option<String>,
    /// Whether that reason is that another machine is this node.
    pub is_clone: bool,
}

/// An open session with a manager.
#[derive(Debug, Clone)]
pub struct Connection {
    pub channel: Channel,
    /// Address of the manager, for data that must not share the connection of the heartbeats.
    pub manager_addr: String,
    /// Session ID assigned by the managers.
    pub session_id: String,
}

impl SessionState {
    /// Returns the first API client in the latest session message that matches the predicate.
    pub fn find_api_client(&self, predicate: impl Fn(&ApiClient) -> bool) -> Option<&ApiClient> {
        self.message.as_ref()?.api_clients.iter().find(|client| predicate(client))
    }

    /// Returns whether the node is a manager according to the latest session message. The node's
    /// certificate cannot be used for this, because it may predate a demotion.
    pub fn is_manager(&self, node_id: &Id<Node>) -> bool {
        let mut managers = self.message.iter().flat_map(|message| &message.managers);
        managers.any(|manager| manager.node_id == node_id.as_str())
    }

    fn session_id(&self) -> Option<&str> {
        self.connection.as_ref().map(|connection| connection.session_id.as_str())
    }
}

/// Waits until the session differs from `current` and returns the new connection, or `None` if it
/// was closed. Never returns after the agent has stopped.
pub async fn next_connection(
    state: &mut watch::Receiver<SessionState>,
    current: Option<&Connection>,
) -> Option<Connection> {
    let current = current.map(|connection| connection.session_id.as_str());
    // The state guard is dropped before the next await.
    let next = state.wait_for(|state| state.session_id() != current).await;
    let Ok(connection) = next.map(|state| state.connection.clone()) else {
        return std::future::pending().await;
    };
    connection
}
