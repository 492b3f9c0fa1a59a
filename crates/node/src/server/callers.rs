//! Selects the budget for a client, and for each request on the cluster port.

use std::net::SocketAddr;

use swarm_agent::session_state::SessionState;
use swarm_api::{ApiClient, ClientRole, NodeRole};
use swarm_budget::{CALLER_HEADER, Caller, Tier};
use swarm_ca::{Caller as Identity, Traffic};
use tonic::codegen::http::Request;

/// Path prefix of the RPCs that keep a node's session alive.
const SESSION_PATH_PREFIX: &str = "/swarm.v1.Dispatcher/";
/// Paths of the RPCs that carry bulk data: packages, volume moves and reverse connections.
const TRANSFER_PATHS: [&str; 4] = [
    "/swarm.v1.NodeUpgrade/StorePackage",
    "/swarm.v1.VolumeData/Transfer",
    "/swarm.v1.ReverseConnections/Dial",
    "/swarm.v1.ReverseConnections/Accept",
];

/// Returns the budget owner for a client certificate. On a read-only port every role is read-only.
pub fn client_caller(client: &ApiClient, is_read_only_port: bool) -> Caller {
    let tier = match client.role() {
        ClientRole::Admin if !is_read_only_port => Tier::Admin,
        ClientRole::Operator if !is_read_only_port => Tier::Operator,
        _ => Tier::ReadOnly,
    };
    Caller::new(tier, format!("client {}", client.name))
}

/// Returns the budget owner for a connection on the cluster port.
///
/// The tasks of one owner take turns. If a node's transfers had the same owner as the connection of
/// its session, each heartbeat would wait for all of them.
pub fn connection_owner(identity: &Identity, remote: SocketAddr, traffic: Traffic) -> Caller {
    let peer = peer_caller(identity, remote, &SessionState::default());
    let is_node = matches!(identity, Identity::Node { .. });
    if is_node && traffic == Traffic::Transfer { transfers_of(&peer) } else { peer }
}

fn transfers_of(peer: &Caller) -> Caller {
    Caller::new(Tier::Transfer, format!("transfers of {peer}"))
}

/// Returns the budget owner for a peer on the cluster port.
pub fn peer_caller(identity: &Identity, remote: SocketAddr, session: &SessionState) -> Caller {
    let Identity::Node { node_id, role, .. } = identity else {
        return Caller::from_address(Tier::Anonymous, remote.ip());
    };

    // A demoted manager still has a manager certificate. Without a session, only the certificate
    // can be checked.
    let is_listed = session
        .message
        .as_ref()
        .is_none_or(|message| message.managers.iter().any(|manager| manager.node_id == *node_id));
    let tier = if *role == NodeRole::Manager && is_listed { Tier::Manager } else { Tier::Worker };
    Caller::new(tier, format!("node {node_id}"))
}

/// The budget owner of a request on the cluster port.
#[derive(Debug, PartialEq)]
pub enum BudgetOwner {
    /// The peer sent the request on its own behalf.
    Peer(Caller),
    /// A manager forwarded the request for this caller.
    Forwarded(Caller),
}

/// Returns the budget owner of `request`, which arrived from `peer`, and removes the caller header.
pub fn request_owner<B>(
    identity: &Identity,
    peer: Caller,
    request: &mut Request<B>,
) -> BudgetOwner {
    let header = request.headers_mut().remove(CALLER_HEADER);
    let Identity::Node { node_id, .. } = identity else { return BudgetOwner::Peer(peer) };

    // Only a manager may charge a request to another caller.
    if peer.tier == Tier::Manager
        && let Some(header) = header
        && let Some(caller) = Caller::from_header(&header, node_id)
    {
        return BudgetOwner::Forwarded(caller);
    }

    // Give session RPCs a separate budget. Users can cause a node to open streams, for example for
    // logs, and these must not exhaust the budget that its heartbeats use.
    if request.uri().path().starts_with(SESSION_PATH_PREFIX) {
        return BudgetOwner::Peer(Caller::new(peer.tier, format!("session of {peer}")));
    }

    // A transfer uses as much CPU time as it can get, which must not throttle the node's other requests
    // and its connections.
    if TRANSFER_PATHS.contains(&request.uri().path()) {
        return BudgetOwner::Peer(transfers_of(&peer));
    }

    BudgetOwner::Peer(peer)
}

#[cfg(test)]
mod tests {
    use swarm_rpc::SessionMessage;

    use super::*;

    /// Returns the owner of a request from node `id` with a header that names a viewer. Only `m1`
    /// is a current manager.
    fn owner(id: &str, role: Option<NodeRole>, path: &str) -> BudgetOwner {
        let mut message = SessionMessage::default();
        message.managers.push(Default::default());
        message.managers[0].node_id = "m1".into();
        let session = SessionState { message: Some(message), ..SessionState::default() };
        let node = |role| Identity::Node { node_id: id.into(), role, cluster_id: "c".into() };
        let identity = role.map_or(Identity::Anonymous, node);
        let mut request = Request::builder().uri(path).body(()).unwrap();
        Caller::new(Tier::ReadOnly, "client v").write_header(request.headers_mut());
        let peer = peer_caller(&identity, "10.0.0.9:1".parse().unwrap(), &session);
        let owner = request_owner(&identity, peer, &mut request);
        assert!(request.headers().is_empty());
        owner
    }

    #[test]
    fn only_current_manager_can_charge_another_caller() {
        let (manager, worker) = (Some(NodeRole::Manager), Some(NodeRole::Worker));
        let viewer = Caller::new(Tier::ReadOnly, "client v via node m1");
        assert_eq!(owner("m1", manager, "/x"), BudgetOwner::Forwarded(viewer));
        let peer = |tier, name: &str| BudgetOwner::Peer(Caller::new(tier, name));
        assert_eq!(owner("demoted", manager, "/x"), peer(Tier::Worker, "node demoted"));
        assert_eq!(owner("w1", worker, "/x"), peer(Tier::Worker, "node w1"));
        assert_eq!(owner("", None, "/x"), peer(Tier::Anonymous, "address 10.0.0.9"));
        let heartbeat = owner("w1", worker, "/swarm.v1.Dispatcher/Heartbeat");
        assert_eq!(heartbeat, peer(Tier::Worker, "session of node w1"));
        for path in TRANSFER_PATHS {
            assert_eq!(owner("w1", worker, path), peer(Tier::Transfer, "transfers of node w1"));
        }
    }

    #[test]
    fn only_nodes_get_a_separate_budget_for_transfers() {
        let remote = "10.0.0.9:1".parse().unwrap();
        let node =
            Identity::Node { node_id: "w1".into(), role: NodeRole::Worker, cluster_id: "c".into() };
        let tier = |identity, traffic| connection_owner(identity, remote, traffic).tier;

        assert_eq!(tier(&node, Traffic::Control), Tier::Worker);
        assert_eq!(tier(&node, Traffic::Transfer), Tier::Transfer);
        assert_eq!(tier(&Identity::Anonymous, Traffic::Transfer), Tier::Anonymous);
    }
}
