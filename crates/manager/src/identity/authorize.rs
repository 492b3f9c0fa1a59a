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
pub use rules::{Effect, audience, effect};

/// Who may make a call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Audience {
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

impl Audience {
    /// Refuses a client that is not of the audience of the call at `path`.
    pub fn admit(self, client: &ApiClient, path: &str) -> Result<(), Status> {
        let role = client.role();
        let (wanted, is_admitted) = match self {
            Self::Anyone | Self::Viewers => return Ok(()),
            Self::Operators => ("operators and admins", role != ClientRole::Viewer),
            Self::Admins => ("admins", role == ClientRole::Admin),
            Self::Host => ("root on the node itself", false),
            Self::Nodes | Self::Peers => ("nodes", false),
        };
        if is_admitted {
            return Ok(());
        }
        let call = path.rsplit('/').next().unwrap_or_default();
        let text =
            format!("client {} has the role {}: {call} is for {wanted}", client.name, role.word());
        Err(Status::permission_denied(text))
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
    pub fn recorded_by(self, recorder: Recorder) -> Self {
        Self { recorder, ..self }
    }

    /// Refuses a caller who is not of the audience, by what this manager knows now.
    pub fn judge(&self, caller: &Caller, audience: Audience) -> Result<(), Status> {
        judge(&self.store.view(), &self.cluster_id, caller, audience)
    }

    fn judge_call(&self, caller: &Caller, audience: Audience, path: &str) -> Result<(), Status> {
        match caller {
            Caller::Client { client_id } if audience != Audience::Anyone => {
                audience.admit(client_of(&self.store.view(), client_id)?, path)
            }
            _ => self.judge(caller, audience),
        }
    }

    /// Rejects a call that its caller may not make. Returns the audit event of an audited call, to be finished with the response.
    ///
    /// A client's denied call is recorded regardless of its effect.
    pub fn check(&self, request: &mut http::Request<Body>) -> Result<Option<PendingEvent>, Status> {
        let path = request.uri().path();
        let caller = request.extensions().get::<Caller>().unwrap_or(&Caller::Anonymous);
        let Some(audience) = audience(path) else {
            return Err(Status::unimplemented(format!("there is no call {path} here")));
        };
        let verdict = self.judge_call(caller, audience, path);
        let is_recorded = match verdict {
            Ok(()) => matches!(effect(path), Some(Effect::Audited | Effect::AuditedFirst)),
            Err(_) => matches!(caller, Caller::Client { .. }),
        };
        if !is_recorded {
            return verdict.map(|()| None);
        }
        let origin = self.recorder.origin(&self.store.view(), request.extensions());
        let event = self.recorder.begin(request, origin, self.clock.now_nanos());
        match verdict {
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
        view.get::<Node>(node_id).filter(|node| !node.is_present()).map(Node::release)
    }
}

/// The client of this id, if it may still call.
fn client_of<'v>(view: &'v View, client_id: &str) -> Result<&'v ApiClient, Status> {
    let known = view.cluster().map_or(&[][..], |cluster| &cluster.api_clients);
    let client = known.iter().find(|client| client.id == client_id);
    client.ok_or_else(|| Status::permission_denied("this client was removed from the swarm"))
}

/// The client that sent a request; `None` if it was somebody who may do everything. Whether it may call was decided before.
pub fn calling_client<T>(view: &View, request: &Request<T>) -> Result<Option<ApiClient>, Status> {
    match request.extensions().get::<Caller>() {
        Some(Caller::Client { client_id }) => Ok(Some(client_of(view, client_id)?.clone())),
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
fn judge(view: &View, cluster: &str, caller: &Caller, audience: Audience) -> Result<(), Status> {
    if audience == Audience::Anyone {
        return Ok(());
    }
    let (node_id, role, cluster_id) = match caller {
        Caller::Anonymous => {
            return Err(Status::unauthenticated("this call needs a certificate of the swarm"));
        }
        Caller::Local => return judge_local(audience),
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
    let manager = match audience {
        Audience::Nodes => return judge_member(view, node_id),
        Audience::Host => {
            return Err(Status::permission_denied("only root on the node itself may call this"));
        }
        Audience::Peers => role == NodeRole::Manager && !was_manager(view, node_id),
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

fn judge_local(audience: Audience) -> Result<(), Status> {
    match audience {
        Audience::Peers => {
            Err(Status::permission_denied("this call needs a manager's certificate"))
        }
        Audience::Nodes => Err(Status::permission_denied("this call needs a node's certificate")),
        _ => Ok(()),
    }
}

/// Refuses nodes that are not stored: a certificate can be valid for longer than the removal of its node is remembered.
fn judge_member(view: &View, node_id: &str) -> Result<(), Status> {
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
