//! Session state shared with the rest of the node: the current connection and the latest message
//! from the managers.

use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::{ApiClient, Node};
use swarm_ca::Caller;
use swarm_rpc::SessionMessage;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Time without a session after which a node rejects all API clients, because any of them may have
/// been revoked. It outlasts an election, and ends within a minute of the last heartbeat.
const CLIENT_LIST_LIFETIME: Duration = Duration::from_secs(45);
/// Further time for which these clients can read the metrics, and the last known managers can reach
/// the containers. Both matter most during an outage.
const OUTAGE_GRACE_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

/// The validity of a node's lists of API clients and managers, given its time without a
/// session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AccessListAge {
    /// Valid for all APIs.
    #[default]
    Recent,
    /// Valid for managers, but for clients only to read the metrics.
    Outdated,
    /// Not valid for any API.
    Expired,
}

/// State published by the session for components that depend on the managers.
#[derive(Debug, Clone, Default)]
pub struct SessionState {
    /// Current session, or `None` while no manager is reachable.
    pub connection: Option<Connection>,
    /// Latest message from the managers about this node and the cluster.
    pub message: Option<SessionMessage>,
    /// Age of the message's lists of API clients and managers.
    pub access_lists: AccessListAge,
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
    /// Returns this node as the managers last described it.
    pub fn node(&self) -> Option<&Node> {
        self.message.as_ref()?.node.as_ref()
    }

    /// Returns the first API client in the latest session message that matches the predicate,
    /// unless the node has had no session for 45 seconds.
    pub fn find_api_client(&self, predicate: impl Fn(&ApiClient) -> bool) -> Option<&ApiClient> {
        self.find_metrics_client(predicate).filter(|_| self.access_lists == AccessListAge::Recent)
    }

    /// Like [`Self::find_api_client`], but accepts the list for another day.
    pub fn find_metrics_client(
        &self,
        predicate: impl Fn(&ApiClient) -> bool,
    ) -> Option<&ApiClient> {
        if self.access_lists == AccessListAge::Expired {
            return None;
        }
        self.message.as_ref()?.api_clients.iter().find(|client| predicate(client))
    }

    /// Returns whether the node is a manager according to the latest session message. The node's
    /// certificate cannot be used for this, because it may predate a demotion. So may an expired
    /// message, by which no node is a manager.
    pub fn is_manager(&self, node_id: &Id<Node>) -> bool {
        if self.access_lists == AccessListAge::Expired {
            return false;
        }

        let mut managers = self.message.iter().flat_map(|message| &message.managers);
        managers.any(|manager| manager.node_id == node_id.as_str())
    }

    /// Returns the message of a request from a manager. Other callers are denied with "only managers
    /// may `action`".
    pub fn authorize_manager<T>(&self, request: Request<T>, action: &str) -> Result<T, Status> {
        match request.extensions().get::<Caller>() {
            Some(Caller::Node { node_id, .. }) if self.is_manager(Id::new(node_id)) => {
                Ok(request.into_inner())
            }
            _ => Err(Status::permission_denied(format!("only managers may {action}"))),
        }
    }

    fn session_id(&self) -> Option<&str> {
        self.connection.as_ref().map(|connection| connection.session_id.as_str())
    }
}

/// Ages the access lists while the node has no session. The next session replaces the whole
/// state. Runs until dropped.
pub(crate) async fn expire_access_lists(state: watch::Sender<SessionState>) {
    let mut changes = state.subscribe();
    // `state` keeps the channel open, so the waits cannot fail.
    loop {
        let _ = changes.wait_for(|s| s.connection.is_none() && s.message.is_some()).await;

        let age = changes.borrow().access_lists;
        let (lifetime, next_age, rejected) = match age {
            AccessListAge::Recent => {
                (CLIENT_LIST_LIFETIME, AccessListAge::Outdated, "remote clients")
            }
            AccessListAge::Outdated | AccessListAge::Expired => {
                (OUTAGE_GRACE_PERIOD, AccessListAge::Expired, "metrics clients and managers")
            }
        };

        // A short session may be noticed only by the age that it has reset.
        let reconnected = changes.wait_for(|s| s.connection.is_some() || s.access_lists != age);
        let has_expired = tokio::time::timeout(lifetime, reconnected).await.is_err();
        if has_expired {
            tracing::warn!("no leader is reachable; rejecting {rejected} until one is");
            state.send_modify(|state| {
                if state.connection.is_none() {
                    state.access_lists = next_age;
                }
            });
        }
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

#[cfg(test)]
mod tests {
    use swarm_api::NodeRole;
    use swarm_rpc::ManagerPeer;
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn only_current_managers_are_authorized() {
        let managers = vec![ManagerPeer { node_id: "m1".into(), ..ManagerPeer::default() }];
        let message = Some(SessionMessage { managers, ..SessionMessage::default() });
        let state = SessionState { message, ..SessionState::default() };
        let call_as = |node_id: &str| {
            let mut request = Request::new(());
            let (node_id, cluster_id) = (node_id.to_owned(), String::new());
            let caller = Caller::Node { node_id, role: NodeRole::Manager, cluster_id };
            request.extensions_mut().insert(caller);
            state.authorize_manager(request, "call")
        };

        call_as("m1").unwrap();
        assert_eq!(call_as("demoted").unwrap_err().message(), "only managers may call");
        state.authorize_manager(Request::new(()), "call").unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn isolated_node_stops_accepting_clients() {
        let api_clients = vec![ApiClient::default()];
        let managers = vec![ManagerPeer { node_id: "m1".into(), ..ManagerPeer::default() }];
        let message = Some(SessionMessage { api_clients, managers, ..SessionMessage::default() });
        let state = watch::Sender::new(SessionState { message, ..SessionState::default() });
        tokio::spawn(expire_access_lists(state.clone()));

        sleep(CLIENT_LIST_LIFETIME / 2).await;
        assert!(state.borrow().find_api_client(|_| true).is_some());

        sleep(CLIENT_LIST_LIFETIME).await;
        assert!(state.borrow().find_api_client(|_| true).is_none());
        assert!(state.borrow().find_metrics_client(|_| true).is_some());
        assert!(state.borrow().is_manager(Id::new("m1")));

        sleep(OUTAGE_GRACE_PERIOD).await;
        assert!(state.borrow().find_metrics_client(|_| true).is_none());
        assert!(!state.borrow().is_manager(Id::new("m1")));
    }
}
