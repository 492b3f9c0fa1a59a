//! What the session with the managers tells the rest of the node: whether there is one, and what the managers said last.

use swarm_api::{ApiClient, SessionMessage};
use tokio::sync::watch;
use tonic::transport::Channel;

/// Written by the session, followed by whoever depends on the managers.
#[derive(Debug, Clone, Default)]
pub struct SessionState {
    /// The open session; `None` while no manager answers.
    pub connection: Option<Connection>,
    /// The managers' last message about this node and the cluster.
    pub message: Option<SessionMessage>,
    /// The managers' reason, if they refuse this node for good because it was removed from the cluster.
    pub removed: Option<String>,
}

/// An open session with a manager.
#[derive(Debug, Clone)]
pub struct Connection {
    pub channel: Channel,
    /// The name of the session at the managers.
    pub session_id: String,
}

impl SessionState {
    /// The client of whom this is true, by the managers' last word.
    pub fn client(&self, predicate: impl Fn(&ApiClient) -> bool) -> Option<&ApiClient> {
        self.message.as_ref()?.api_clients.iter().find(|client| predicate(client))
    }

    /// Returns whether the node is a manager according to the last session message. A certificate does not show a demotion.
    pub fn is_manager(&self, node_id: &str) -> bool {
        let mut managers = self.message.iter().flat_map(|message| &message.managers);
        managers.any(|manager| manager.node_id == node_id)
    }

    fn session_id(&self) -> Option<&str> {
        self.connection.as_ref().map(|connection| connection.session_id.as_str())
    }
}

/// Waits until there is another session than `known`, or none any more. Never returns once the agent has ended.
pub async fn next_connection(
    state: &mut watch::Receiver<SessionState>,
    current: Option<&Connection>,
) -> Option<Connection> {
    let current = current.map(|connection| connection.session_id.as_str());
    // The guard on the state is gone before anything else is waited for.
    let next = state.wait_for(|state| state.session_id() != current).await;
    let Ok(connection) = next.map(|state| state.connection.clone()) else {
        return std::future::pending().await;
    };
    connection
}
