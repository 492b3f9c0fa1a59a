//! RPC authorization. [`AuthService`] and the leader proxy authorize every request before it
//! reaches a service, using the request path, the rule declared on the RPC and the latest local
//! view. Services do not repeat this check.
//!
//! The caller is stored in the request extensions as [`swarm_ca::Caller`], by the TLS layer or, for
//! forwarded requests, by the proxy. Object-level authorization for operators is handled in
//! `control`.

use swarm_api::cluster::version::MinorVersion;
use swarm_api::id::{Id, IdBuf};
use swarm_api::stack::gitops;
use swarm_api::{ApiClient, Node, NodeRole, Stack};
use swarm_ca::Caller;
use swarm_raft_store::{Store, View};
use tonic::body::Body;
use tonic::transport::server::TcpConnectInfo;
use tonic::{Request, Status};

use crate::audit::{PendingEvent, Recorder};
use crate::error::ApiError;
use swarm_controller::clock::Clock;

mod guard;
mod unknown_nodes;

pub use guard::AuthService;
pub use swarm_rpc::schema::{Effect, RequiredRole, effect, required_role};
pub use unknown_nodes::UnknownNodes;

/// Authorizes callers against the latest store view.
#[derive(Clone)]
pub struct Authorizer {
    store: Store,
    cluster_id: String,
    recorder: Recorder,
    unknown_nodes: UnknownNodes,
    clock: Clock,
}

impl Authorizer {
    /// Creates an authorizer for the cluster `cluster_id`.
    pub fn new(store: Store, cluster_id: String) -> Self {
        Self {
            store,
            cluster_id,
            recorder: Recorder::default(),
            unknown_nodes: UnknownNodes::default(),
            clock: Clock::system(),
        }
    }

    /// Sets the recorder for audit events, including denied client requests.
    pub fn with_recorder(self, recorder: Recorder) -> Self {
        Self { recorder, ..self }
    }

    /// Sets the list that receives the rejected nodes which the store does not know.
    pub fn with_unknown_nodes(self, unknown_nodes: UnknownNodes) -> Self {
        Self { unknown_nodes, ..self }
    }

    /// Checks that the caller has the required role, based on this manager's current state.
    pub fn authorize(&self, caller: &Caller, required: RequiredRole) -> Result<(), Status> {
        authorize(&self.store.view(), &self.cluster_id, caller, required)
    }

    /// Authorizes any kind of caller: an API client by its role, and all others with
    /// [`Self::authorize`].
    fn authorize_call(
        &self,
        caller: &Caller,
        required: RequiredRole,
        path: &str,
    ) -> Result<(), Status> {
        match caller {
            Caller::Client { client_id } if required != RequiredRole::Anyone => {
                required.check_client(&find_client(&self.store.view(), client_id)?, path)
            }
            _ => self.authorize(caller, required),
        }
    }

    /// Authorizes a request. For an audited RPC, returns the pending audit event, which must be
    /// finished with the response.
    ///
    /// Denied client requests are recorded regardless of the RPC's effect.
    pub fn authorize_request(
        &self,
        request: &mut http::Request<Body>,
    ) -> Result<Option<PendingEvent>, Status> {
        let path = request.uri().path();
        let caller = request.extensions().get::<Caller>().unwrap_or(&Caller::Anonymous);
        let Some(required) = required_role(path) else {
            return Err(Status::unimplemented(format!("unknown method {path}")));
        };

        let result = self.authorize_call(caller, required, path);
        if result.is_err()
            && let Caller::Node { node_id, cluster_id, .. } = caller
            && *cluster_id == self.cluster_id
        {
            let connection = request.extensions().get::<TcpConnectInfo>();
            let source =
                connection.and_then(|info| info.remote_addr).map(|addr| addr.ip().to_canonical());
            self.unknown_nodes.record(&self.store.view(), Id::new(node_id), source);
        }

        let is_recorded = match result {
            Ok(()) => matches!(effect(path), Some(Effect::Audited | Effect::AuditedBeforeCall)),
            Err(_) => matches!(caller, Caller::Client { .. }),
        };

        if !is_recorded {
            return result.map(|()| None);
        }

        let origin = self.recorder.caller_event(&self.store.view(), request.extensions());
        let event = self.recorder.begin(request, origin, self.clock.now());
        match result {
            Ok(()) => Ok(Some(event)),
            Err(denial) => {
                event.fail(&denial);
                Err(denial)
            }
        }
    }

    /// Returns a description of the node's version if its minor version is older than this
    /// manager's.
    pub fn older_release(&self, node_id: &Id<Node>) -> Option<String> {
        let view = self.store.view();
        view.get::<Node>(node_id)
            .filter(|node| node.minor_version().is_some_and(|v| v < MinorVersion::of_binary()))
            .map(Node::describe_version)
    }
}

/// Returns the client with this ID, or an error if it was removed.
fn find_client(view: &View, client_id: &str) -> Result<ApiClient, Status> {
    if let Some(stack) = gitops::controlled_stack(client_id) {
        let controller =
            view.by_name::<Stack>(stack).and_then(|stack| stack.controller(view.cluster()?));
        return controller
            .ok_or_else(|| Status::permission_denied(format!("stack {stack} is not followed")));
    }

    match view.client(client_id).filter(|client| !client.visitor) {
        Some(client) if client.suspended => Err(Status::permission_denied(
            "this client is suspended since the cluster was recovered",
        )),
        Some(client) => Ok(client.clone()),
        None => Err(Status::permission_denied("this client was removed from the swarm")),
    }
}

/// Returns the API client that sent an authorized request, or `None` if the caller is not a client
/// and has no client restrictions.
pub fn calling_client<T>(view: &View, request: &Request<T>) -> Result<Option<ApiClient>, Status> {
    match request.extensions().get::<Caller>() {
        Some(Caller::Client { client_id }) => {
            Ok(Some(find_client(view, client_id)?.with_clones(view.all::<Stack>())))
        }
        _ => Ok(None),
    }
}

/// Returns the ID of the node that sent an authorized request.
pub fn calling_node<T>(request: &Request<T>) -> Result<IdBuf<Node>, Status> {
    match request.extensions().get::<Caller>() {
        Some(Caller::Node { node_id, .. }) => Ok(IdBuf::new(node_id)),
        Some(Caller::Local | Caller::Client { .. }) => Err(Status::invalid_argument(
            "the request does not specify a node and was not sent by one",
        )),
        _ => Err(Status::permission_denied("this call requires a node certificate")),
    }
}

/// Authorizes a caller based on its certificate and stored node object.
fn authorize(
    view: &View,
    local_cluster_id: &str,
    caller: &Caller,
    required: RequiredRole,
) -> Result<(), Status> {
    if required == RequiredRole::Anyone {
        return Ok(());
    }

    let (node_id, role, caller_cluster_id) = match caller {
        Caller::Anonymous => {
            return Err(Status::unauthenticated(
                "this call requires a certificate issued by the swarm",
            ));
        }
        Caller::Local => return authorize_local(required),
        Caller::Client { .. } => {
            return Err(Status::permission_denied("this call is restricted to swarm nodes"));
        }
        Caller::Node { node_id, role, cluster_id } => (Id::new(node_id), *role, cluster_id),
    };

    if caller_cluster_id != local_cluster_id {
        return Err(Status::permission_denied(format!(
            "node {node_id} belongs to swarm {caller_cluster_id}, this is swarm {local_cluster_id}"
        )));
    }
    if is_removed(view, node_id) {
        return Err(ApiError::NodeRemoved(node_id.into()).into());
    }

    let is_authorized = match required {
        RequiredRole::Nodes => return authorize_member(view, node_id),
        RequiredRole::LocalRoot => {
            return Err(Status::permission_denied(
                "this call is restricted to root on the local node",
            ));
        }
        RequiredRole::RaftPeers => role == NodeRole::Manager && !is_demoted(view, node_id),
        _ => role == NodeRole::Manager && is_manager(view, node_id),
    };
    if is_authorized {
        Ok(())
    } else {
        Err(Status::permission_denied(format!(
            "node {node_id} is a worker: only managers may view or modify the state of the swarm"
        )))
    }
}

fn authorize_local(required: RequiredRole) -> Result<(), Status> {
    match required {
        RequiredRole::RaftPeers => {
            Err(Status::permission_denied("this call requires a manager certificate"))
        }
        RequiredRole::Nodes => {
            Err(Status::permission_denied("this call requires a node certificate"))
        }
        _ => Ok(()),
    }
}

/// Denies nodes that are not members. If the store is empty, the certificate is sufficient.
fn authorize_member(view: &View, node_id: &Id<Node>) -> Result<(), Status> {
    if view.cluster().is_some() {
        find_member(view, node_id)?;
    }
    Ok(())
}

/// Returns the node if it is a member of the cluster. A valid certificate does not prove that,
/// because it can outlive the record of its node's removal, and a recovery can lose that record.
pub fn find_member<'v>(view: &'v View, node_id: &Id<Node>) -> Result<&'v Node, ApiError> {
    match view.get::<Node>(node_id) {
        None => Err(ApiError::Denied(format!(
            "node {node_id} is not part of this swarm: join it again"
        ))),
        Some(node) if node.is_unconfirmed() => Err(ApiError::Denied(format!(
            "node {node_id} joined after the recovered state was saved: to admit it, run \
             'swarmctl node update --availability active {node_id}' on a manager"
        ))),
        Some(node) => Ok(node),
    }
}

/// Returns whether the node was removed and its certificate revoked.
pub fn is_removed(view: &View, node_id: &Id<Node>) -> bool {
    view.cluster().is_some_and(|c| c.removed_nodes.iter().any(|r| r.node_id() == node_id))
}

/// Returns whether the node is stored as a manager; a demoted node may still hold a manager
/// certificate. If the store is empty, the certificate is sufficient.
fn is_manager(view: &View, node_id: &Id<Node>) -> bool {
    match view.get::<Node>(node_id) {
        Some(node) => node.role() == NodeRole::Manager,
        None => view.cluster().is_none(),
    }
}

/// Returns whether the node is stored as a former manager. This is not the negation of
/// `is_manager`: a node that is missing or stored as a worker may have been promoted since.
pub fn is_demoted(view: &View, node_id: &Id<Node>) -> bool {
    view.get::<Node>(node_id).is_some_and(|n| n.was_manager && n.role() == NodeRole::Worker)
}

#[cfg(test)]
mod tests;
