//! Who may call what. [`AuthService`] and the leader's proxy decide it for every call before the service gets the request: by the
//! path, from the table in `rules`, against the newest local view. Services do not decide it again.
//!
//! Who calls is in the request's extensions as [`swarm_ca::Caller`]. The TLS layer puts it there, or the proxy for a call that
//! another manager passed on. What an operator may change depends on more than the call: that is `control`'s to see.

use swarm_api::{ApiClient, ClientRole, Node, NodeRole};
use swarm_ca::Caller;
use swarm_raft_store::{Store, View};
use tonic::body::Body;
use tonic::{Request, Status};

use crate::audit::{PendingEvent, Recorder};
use crate::clock::Clock;
use crate::error::ApiError;

mod guard;
mod rules;

pub use guard::AuthService;
pub use rules::{Effect, effect, required_role};

/// Who may make a call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RequiredRole {
    /// Anyone, also without a certificate.
    Anyone,
    /// Any node of the cluster, about itself.
    Nodes,
    /// Users who look: root on a manager's host, managers, and all clients.
    Viewers,
    /// Users who deploy: the same, without clients that are viewers.
    Operators,
    /// Users who may do everything: clients only if they are admins.
    Admins,
    /// Managers that speak Raft. Their certificate is enough unless the node is known to be no manager any more: a follower
    /// that lags may not know yet that its leader was promoted, and must accept its messages to catch up.
    Peers,
    /// Root on this host, for calls about this host.
    Host,
}

impl RequiredRole {
    /// Refuses a client that is not of the audience of the call at `path`.
    pub fn check_client(self, client: &ApiClient, path: &str) -> Result<(), Status> {
        let role = client.role();
        let (allowed, is_allowed) = match self {
            Self::Anyone | Self::Viewers => return Ok(()),
            Self::Operators => ("operators and admins", role != ClientRole::Viewer),
            Self::Admins => ("admins", role == ClientRole::Admin),
            Self::Host => ("root on the node itself", false),
            Self::Nodes | Self::Peers => ("nodes", false),
        };
        if is_allowed {
            return Ok(());
        }
        let call = path.rsplit('/').next().unwrap_or_default();
        let message = format!(
            "client {} has the role {}: {call} is for {allowed}",
            client.name,
            role.as_str()
        );
        Err(Status::permission_denied(message))
    }
}

/// Decides about callers by the store's newest view.
#[derive(Clone)]
pub struct Authorizer {
    store: Store,
    cluster_id: String,
    recorder: Recorder,
    clock: Clock,
}

impl Authorizer {
    /// For calls to the cluster `cluster_id`.
    pub fn new(store: Store, cluster_id: String) -> Self {
        Self { store, cluster_id, recorder: Recorder::default(), clock: Clock::system() }
    }

    /// Tells `recorder` which clients were refused what.
    pub fn with_recorder(self, recorder: Recorder) -> Self {
        Self { recorder, ..self }
    }

    /// Refuses a caller who is not of the audience, by what this manager knows now.
    pub fn authorize(&self, caller: &Caller, required: RequiredRole) -> Result<(), Status> {
        authorize(&self.store.view(), &self.cluster_id, caller, required)
    }

    fn authorize_call(
        &self,
        caller: &Caller,
        required: RequiredRole,
        path: &str,
    ) -> Result<(), Status> {
        match caller {
            Caller::Client { client_id } if required != RequiredRole::Anyone => {
                required.check_client(find_client(&self.store.view(), client_id)?, path)
            }
            _ => self.authorize(caller, required),
        }
    }

    /// Rejects a call that its caller may not make. Returns the audit event of an audited call, to be finished with the response.
    ///
    /// A client's denied call is recorded regardless of its effect.
    pub fn check(&self, request: &mut http::Request<Body>) -> Result<Option<PendingEvent>, Status> {
        let path = request.uri().path();
        let caller = request.extensions().get::<Caller>().unwrap_or(&Caller::Anonymous);
        let Some(required) = required_role(path) else {
            return Err(Status::unimplemented(format!("there is no call {path} here")));
        };
        let result = self.authorize_call(caller, required, path);
        let is_recorded = match result {
            Ok(()) => matches!(effect(path), Some(Effect::Audited | Effect::AuditedFirst)),
            Err(_) => matches!(caller, Caller::Client { .. }),
        };
        if !is_recorded {
            return result.map(|()| None);
        }
        let origin = self.recorder.origin(&self.store.view(), request.extensions());
        let event = self.recorder.begin(request, origin, self.clock.now_nanos());
        match result {
            Ok(()) => Ok(Some(event)),
            Err(denial) => {
                event.fail(&denial);
                Err(denial)
            }
        }
    }

    /// The release of the node, if it is older than this manager's.
    pub fn older_release(&self, node_id: &str) -> Option<String> {
        let view = self.store.view();
        view.get::<Node>(node_id)
            .filter(|node| !node.supports_all_features())
            .map(Node::describe_version)
    }
}

/// The client of this id, if it may still call.
fn find_client<'v>(view: &'v View, client_id: &str) -> Result<&'v ApiClient, Status> {
    let clients = view.cluster().map_or(&[][..], |cluster| &cluster.api_clients);
    let client = clients.iter().find(|client| client.id == client_id);
    client.ok_or_else(|| Status::permission_denied("this client was removed from the swarm"))
}

/// The client that sent a request; `None` if it was somebody who may do everything. Whether it may call was decided before.
pub fn calling_client<T>(view: &View, request: &Request<T>) -> Result<Option<ApiClient>, Status> {
    match request.extensions().get::<Caller>() {
        Some(Caller::Client { client_id }) => Ok(Some(find_client(view, client_id)?.clone())),
        _ => Ok(None),
    }
}

/// The id of the node that sent a request. Services that act for the caller ask this; whether it may call was decided before.
pub fn calling_node<T>(request: &Request<T>) -> Result<String, Status> {
    match request.extensions().get::<Caller>() {
        Some(Caller::Node { node_id, .. }) => Ok(node_id.clone()),
        Some(Caller::Local | Caller::Client { .. }) => {
            Err(Status::invalid_argument("the request names no node, and no node sent it"))
        }
        _ => Err(Status::permission_denied("this call needs a node's certificate")),
    }
}

/// Refuses callers by certificate and stored node.
fn authorize(
    view: &View,
    cluster: &str,
    caller: &Caller,
    required: RequiredRole,
) -> Result<(), Status> {
    if required == RequiredRole::Anyone {
        return Ok(());
    }
    let (node_id, role, cluster_id) = match caller {
        Caller::Anonymous => {
            return Err(Status::unauthenticated("this call needs a certificate of the swarm"));
        }
        Caller::Local => return authorize_local(required),
        Caller::Client { .. } => {
            return Err(Status::permission_denied("this call is for nodes of the swarm"));
        }
        Caller::Node { node_id, role, cluster_id } => (node_id, *role, cluster_id),
    };
    if cluster_id != cluster {
        return Err(Status::permission_denied(format!(
            "node {node_id} belongs to swarm {cluster_id}, this is swarm {cluster}"
        )));
    }
    if is_removed(view, node_id) {
        return Err(ApiError::NodeRemoved(node_id.clone()).into());
    }
    let manager = match required {
        RequiredRole::Nodes => return authorize_member(view, node_id),
        RequiredRole::Host => {
            return Err(Status::permission_denied("only root on the node itself may call this"));
        }
        RequiredRole::Peers => role == NodeRole::Manager && !was_manager(view, node_id),
        _ => role == NodeRole::Manager && is_manager(view, node_id),
    };
    if manager {
        Ok(())
    } else {
        Err(Status::permission_denied(format!(
            "node {node_id} is a worker: only managers may view or modify the state of the swarm"
        )))
    }
}

fn authorize_local(required: RequiredRole) -> Result<(), Status> {
    match required {
        RequiredRole::Peers => {
            Err(Status::permission_denied("this call needs a manager's certificate"))
        }
        RequiredRole::Nodes => {
            Err(Status::permission_denied("this call needs a node's certificate"))
        }
        _ => Ok(()),
    }
}

/// Refuses nodes that are not stored: a certificate can be valid for longer than the removal of its node is remembered.
fn authorize_member(view: &View, node_id: &str) -> Result<(), Status> {
    if view.get::<Node>(node_id).is_some() || view.cluster().is_none() {
        Ok(())
    } else {
        Err(Status::permission_denied(format!(
            "node {node_id} is not part of this swarm: join it again"
        )))
    }
}

/// Whether the node was removed and its certificate is to be refused.
pub fn is_removed(view: &View, node_id: &str) -> bool {
    view.cluster().is_some_and(|c| c.removed_nodes.iter().any(|r| r.node_id == node_id))
}

/// Whether the node is stored as a manager: a demoted node may still have the certificate of one. In an empty store the
/// certificate is enough.
fn is_manager(view: &View, node_id: &str) -> bool {
    match view.get::<Node>(node_id) {
        Some(node) => node.role() == NodeRole::Manager,
        None => view.cluster().is_none(),
    }
}

/// Whether the node is stored as a former manager. A node that is stored as a worker, or not at all, may have been promoted
/// since, so this is not the opposite of [`is_manager`].
pub(crate) fn was_manager(view: &View, node_id: &str) -> bool {
    view.get::<Node>(node_id).is_some_and(|n| n.was_manager && n.role() == NodeRole::Worker)
}

#[cfg(test)]
mod tests;
