//! Request forwarding. [`LeaderProxy`] wraps each gRPC service except Raft's and forwards requests
//! to the leader if this manager is a follower.
//!
//! Requests and responses are not decoded. The original caller is sent in a header, which is
//! trusted only from a node that is currently a manager, regardless of its certificate. The proxy
//! never retries; clients retry on `Unavailable`. Every response is terminated at the end of the
//! term in which it started, so streams do not hang on a former leader.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderValue, Request, Response};
use swarm_access::audit::ForwardedBy;
use swarm_access::authorize::{Authorizer, Effect, RequiredRole};
use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_access::managers::peers::{ChannelClass, PeerChannels};
use swarm_access::managers::replica_read::{ReplicaReadGate, read_kind};
use swarm_api::id::Id;
use swarm_api::text::cause::root_cause;
use swarm_api::{Node, NodeRole};
use swarm_ca::Caller;
use swarm_raft_store::Member;
use swarm_rpc::{ErrorReason, request_id};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::transport::server::TcpConnectInfo;
use tonic::{Code, Status};
use tower::Service;

use crate::leader::state::{LeaderState, LeaderWatch};
use crate::raft::not_ready::NotReadyReason;
use term_body::bind_to_term;

mod term_body;

/// Maximum time a request waits for a leader. An election takes one to two seconds.
const LEADER_TIMEOUT: Duration = Duration::from_secs(4);

/// Header that identifies the original caller of a forwarded request.
const CALLER_HEADER: &str = "swarm-caller";
/// Header with the original source address of a forwarded request.
const REMOTE_ADDR_HEADER: &str = "swarm-remote";

/// Middleware that routes a service's requests to the leader.
#[derive(Clone)]
pub struct LeaderProxy<S> {
    inner: S,
    leader_state: LeaderWatch,
    authorizer: Authorizer,
    managers: Managers,
    peers: PeerChannels,
    replica_reads: ReplicaReadGate,
    not_ready: NotReadyReason,
}

impl<S> LeaderProxy<S> {
    /// Wraps `inner`, which serves all requests on the leader, and reads admitted by
    /// `replica_reads` on followers. `authorizer` validates forwarding managers. `not_ready`
    /// provides the error message when there is no leader.
    pub fn new(
        inner: S,
        leader_state: LeaderWatch,
        authorizer: Authorizer,
        managers: Managers,
        peers: PeerChannels,
        replica_reads: ReplicaReadGate,
        not_ready: NotReadyReason,
    ) -> Self {
        Self { inner, leader_state, authorizer, managers, peers, replica_reads, not_ready }
    }
}

impl<S: NamedService> NamedService for LeaderProxy<S> {
    const NAME: &'static str = S::NAME;
}

type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl<S> Service<Request<Body>> for LeaderProxy<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        let proxy = self.clone();
        Box::pin(async move { Ok(proxy.handle(request).await.unwrap_or_else(Status::into_http)) })
    }
}

impl<S> LeaderProxy<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    async fn handle(mut self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let is_forwarded = restore_caller(&self.authorizer, &mut request)?;
        match wait_for_leader(&mut self.leader_state, &self.not_ready).await? {
            LeaderState::Local { term_ended, .. } => self.handle_locally(request, term_ended).await,
            // Prevent a forwarding loop between two managers that each consider the other the
            // leader.
            LeaderState::Remote { .. } if is_forwarded => {
                let message = "the leader changed while the request was being forwarded: try again";
                Err(ErrorReason::NoLeader.status(Code::Unavailable, message, ""))
            }
            LeaderState::Remote { leader, term_ended } => {
                // A follower's lists of nodes and clients may be outdated, so it authorizes a
                // request only after the gate has brought them up to date.
                if let Some(read) = read_kind(&request)
                    && let Some(read) = self.replica_reads.admit(read, &leader).await
                {
                    request.extensions_mut().insert(read);
                    return self.handle_locally(request, term_ended).await;
                }

                let forwarded = forward(self.peers, &self.not_ready, &leader, request);
                let response = run_in_term(&term_ended, forwarded).await??;

                match version_skew_error(&self.authorizer, &leader.node_id, &response) {
                    Some(status) => Err(status),
                    None => Ok(bind_to_term(term_ended, response)),
                }
            }
            LeaderState::Unknown => Err(no_leader(&self.not_ready)),
        }
    }

    async fn handle_locally(
        &mut self,
        mut request: Request<Body>,
        term_ended: CancellationToken,
    ) -> Result<Response<Body>, Status> {
        let audit_event = self.authorizer.authorize_request(&mut request)?;
        if is_leader_only_read(request.uri().path()) {
            // A leader whose machine was suspended still believes that it leads. Handlers that
            // respond from its memory or its history would not notice.
            let barrier = self.managers.read_barrier();
            run_in_term(&term_ended, barrier).await?.map_err(ApiError::Store)?;
        }

        let Ok(response) = run_in_term(&term_ended, self.inner.call(request)).await?;

        if let Some(event) = audit_event {
            event.finish(&response);
        }
        Ok(bind_to_term(term_ended, response))
    }
}

/// Calls of nodes that grant access from the stored state, without a commit that would confirm it.
const GRANTS: [&str; 3] = [
    "/swarm.v1.NodeCa/RenewCertificate",
    "/swarm.v1.NodeCa/IssueApiCertificate",
    "/swarm.v1.ImageAuthorization/AuthorizeImage",
];

/// Returns whether the RPC at `path` is an authenticated read that no follower serves. The handlers
/// of replica reads wait for the read index themselves.
fn is_leader_only_read(path: &str) -> bool {
    let Some(method) = swarm_rpc::schema::method(path) else { return false };
    (method.effect == Effect::ReadOnly || GRANTS.contains(&path))
        && method.replica_read.is_none()
        && method.role != RequiredRole::Anyone
}

fn no_leader(not_ready: &NotReadyReason) -> Status {
    ApiError::NoLeader(not_ready.message()).into()
}

/// Forwards the request to the leader along with the caller's identity.
async fn forward(
    peers: PeerChannels,
    not_ready: &NotReadyReason,
    leader: &Member,
    mut request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let unreachable_error = |error: &dyn std::error::Error| {
        let node_id = &leader.node_id;
        let addr = peers.address(leader);
        let message = format!(
            "last known leader {node_id} at {addr} is unreachable ({}); {}",
            root_cause(error),
            not_ready.message()
        );
        Status::from(ApiError::NoLeader(message))
    };

    let account = swarm_budget::current();
    let budget_caller = account.as_ref().map(swarm_budget::Account::caller);
    let class = ChannelClass::for_request(budget_caller, request.uri().path());
    let mut channel = peers.channel_for_class(leader, class).map_err(|e| unreachable_error(&e))?;

    // Never pass on a header that the client has set.
    request.headers_mut().remove(swarm_budget::CALLER_HEADER);
    if let Some(caller) = budget_caller {
        caller.write_header(request.headers_mut());
    }
    set_caller_headers(&mut request)?;

    std::future::poll_fn(|cx| channel.poll_ready(cx)).await.map_err(|e| unreachable_error(&e))?;
    channel.call(request).await.map_err(|error| {
        // Once the request was sent, the leader may have executed it.
        if request_id::was_never_sent(&error) {
            unreachable_error(&error)
        } else {
            request_id::mark_indeterminate(unreachable_error(&error))
        }
    })
}

/// Rewrites an `Unimplemented` response from a leader on an older release to point out the version
/// mismatch.
fn version_skew_error(
    authorizer: &Authorizer,
    leader_id: &Id<Node>,
    response: &Response<Body>,
) -> Option<Status> {
    let status = Status::from_header_map(response.headers())?;
    if status.code() != Code::Unimplemented {
        return None;
    }

    let release = authorizer.older_release(leader_id)?;
    Some(Status::unimplemented(format!(
        "request is not supported by the leader, possibly because {release}, which is older \
         than this manager's version: upgrade the leader ({})",
        status.message()
    )))
}

/// Returns the leader state, waiting up to `LEADER_TIMEOUT` for an election.
async fn wait_for_leader(
    leader_state: &mut LeaderWatch,
    not_ready: &NotReadyReason,
) -> Result<LeaderState, Status> {
    match tokio::time::timeout(LEADER_TIMEOUT, leader_state.wait_for(LeaderState::is_known)).await {
        Ok(Ok(state)) => Ok(state.clone()),
        Ok(Err(_)) => Err(Status::unavailable("this manager is shutting down")),
        Err(_) => Err(no_leader(not_ready)),
    }
}

/// Runs `future` to completion. Fails if the leader's term ends first.
async fn run_in_term<F: Future>(
    term_ended: &CancellationToken,
    future: F,
) -> Result<F::Output, Status> {
    tokio::select! {
        output = future => Ok(output),
        () = term_ended.cancelled() => Err(term_body::leader_changed_status()),
    }
}

/// Restores the original caller in the extensions of a forwarded request. Returns whether the
/// request was forwarded.
fn restore_caller(authorizer: &Authorizer, request: &mut Request<Body>) -> Result<bool, Status> {
    let remote = request.headers_mut().remove(REMOTE_ADDR_HEADER);
    let Some(header) = request.headers_mut().remove(CALLER_HEADER) else {
        return Ok(false);
    };

    // Check the store too, because a demoted or removed manager still holds a manager certificate.
    let forwarder = match request.extensions().get::<Caller>() {
        Some(manager @ Caller::Node { node_id, role: NodeRole::Manager, .. })
            if authorizer.authorize(manager, RequiredRole::Admins).is_ok() =>
        {
            ForwardedBy(node_id.clone())
        }
        _ => return Err(Status::permission_denied("only managers can forward requests")),
    };

    let caller = header
        .to_str()
        .ok()
        .and_then(decode_caller)
        .ok_or_else(|| Status::invalid_argument("malformed caller header"))?;
    let remote_addr = remote.and_then(|remote| remote.to_str().ok()?.parse().ok());

    // Replace the forwarding manager's address with the original caller's.
    request.extensions_mut().insert(TcpConnectInfo { local_addr: None, remote_addr });
    request.extensions_mut().insert(forwarder);
    request.extensions_mut().insert(caller);
    Ok(true)
}

/// Writes the caller's identity and source address into the headers that the leader restores.
fn set_caller_headers(request: &mut Request<Body>) -> Result<(), Status> {
    let caller = request.extensions().get::<Caller>().unwrap_or(&Caller::Anonymous);
    let value = HeaderValue::try_from(encode_caller(caller))
        .map_err(|_| Status::internal("caller identity is not a valid header value"))?;

    let connection = request.extensions().get::<TcpConnectInfo>();
    let remote = connection.and_then(|connection| connection.remote_addr);
    let remote = remote.and_then(|remote| HeaderValue::try_from(remote.to_string()).ok());

    request.headers_mut().insert(CALLER_HEADER, value);
    if let Some(remote) = remote {
        request.headers_mut().insert(REMOTE_ADDR_HEADER, remote);
    }
    Ok(())
}

/// Formats the value of [`CALLER_HEADER`].
fn encode_caller(caller: &Caller) -> String {
    match caller {
        Caller::Anonymous => "anonymous".into(),
        Caller::Local => "local".into(),
        Caller::Client { client_id } => format!("client/{client_id}"),
        Caller::Node { node_id, role: NodeRole::Worker, cluster_id } => {
            format!("worker/{node_id}/{cluster_id}")
        }
        Caller::Node { node_id, role: NodeRole::Manager, cluster_id } => {
            format!("manager/{node_id}/{cluster_id}")
        }
    }
}

fn decode_caller(text: &str) -> Option<Caller> {
    let mut parts = text.split('/');
    let caller = match (parts.next()?, parts.next(), parts.next()) {
        ("anonymous", None, None) => Caller::Anonymous,
        ("local", None, None) => Caller::Local,
        ("client", Some(id), None) => Caller::Client { client_id: id.into() },
        (role, Some(node_id), Some(cluster_id)) => {
            let role = match role {
                "worker" => NodeRole::Worker,
                "manager" => NodeRole::Manager,
                _ => return None,
            };
            Caller::Node { node_id: node_id.into(), role, cluster_id: cluster_id.into() }
        }
        _ => return None,
    };
    parts.next().is_none().then_some(caller)
}

#[cfg(test)]
mod tests {
    use swarm_api::time::UnixTime;
    use swarm_api::{
        Annotations, Cluster, ClusterSpec, EngineDescription, Node, NodeDescription, Platform,
        RemovedNode,
    };
    use swarm_raft_store::{Store, StoreError};

    use super::*;

    fn node(role: NodeRole) -> Caller {
        Caller::Node { node_id: "n1".into(), role, cluster_id: "c1".into() }
    }

    #[test]
    fn caller_header_round_trips() {
        let callers = [
            Caller::Anonymous,
            Caller::Local,
            Caller::Client { client_id: "x1".into() },
            node(NodeRole::Worker),
            node(NodeRole::Manager),
        ];
        for caller in callers {
            assert_eq!(decode_caller(&encode_caller(&caller)), Some(caller));
        }
        for text in ["", "root", "manager/n1", "manager/n1/c1/x", "boss/n1/c1"] {
            assert_eq!(decode_caller(text), None, "{text}");
        }
    }

    /// Returns an authorizer for cluster `c1` with manager `n1`, former manager `demoted`, deleted
    /// node `removed`, and node `old`, which runs an older release.
    async fn authorizer() -> Authorizer {
        let store = Store::standalone();
        let annotations = Some(Annotations { name: "default".into(), ..Default::default() });
        let cluster = Cluster {
            id: "c1".into(),
            spec: Some(ClusterSpec { annotations, ..ClusterSpec::default() }),
            removed_nodes: vec![RemovedNode {
                node_id: "removed".into(),
                ..RemovedNode::default()
            }],
            ..Cluster::default()
        };
        let manager = Node { id: "n1".into(), role: NodeRole::Manager.into(), ..Node::default() };
        let demoted = Node { id: "demoted".into(), was_manager: true, ..Node::default() };
        let engine = EngineDescription { version: "0.0.9".into(), ..Default::default() };
        let description = NodeDescription {
            hostname: "m2".into(),
            platform: Some(Platform::default()),
            engine: Some(engine),
            ..NodeDescription::default()
        };
        let old = Node { id: "old".into(), description: Some(description), ..Node::default() };
        let result = store.transact(UnixTime::EPOCH, |tx| {
            tx.create(old.clone())?;
            tx.create(cluster.clone())?;
            tx.create(manager.clone())?;
            tx.create(demoted.clone())
        });
        result.await.map_err(|e: StoreError| e).unwrap();
        Authorizer::new(store, "c1".into())
    }

    #[tokio::test]
    async fn only_current_managers_can_forward_requests() {
        let authorizer = authorizer().await;
        let manager = |id: &str| Caller::Node {
            node_id: id.into(),
            role: NodeRole::Manager,
            cluster_id: "c1".into(),
        };
        for caller in [
            node(NodeRole::Worker),
            manager("demoted"),
            manager("removed"),
            manager("unknown"),
            Caller::Local,
            Caller::Anonymous,
        ] {
            let mut request = Request::new(Body::empty());
            request.headers_mut().insert(CALLER_HEADER, HeaderValue::from_static("local"));
            request.extensions_mut().insert(caller.clone());
            let status = restore_caller(&authorizer, &mut request).unwrap_err();
            assert_eq!(status.code(), tonic::Code::PermissionDenied, "{caller:?}");
        }
    }

    #[tokio::test]
    async fn unimplemented_error_reports_older_leader_version() {
        let authorizer = authorizer().await;
        let unknown = Status::unimplemented("unknown method").into_http::<Body>();
        let status = version_skew_error(&authorizer, Id::new("old"), &unknown).unwrap();
        assert!(status.message().contains("m2 (old) runs swarmd 0.0.9"), "{status}");
        assert!(
            version_skew_error(&authorizer, Id::new("n1"), &unknown).is_none(),
            "error should not be attributed to the version"
        );
        assert!(
            version_skew_error(&authorizer, Id::new("old"), &Response::new(Body::empty()))
                .is_none()
        );
    }

    #[tokio::test]
    async fn forwarding_preserves_caller_and_source_address() {
        let authorizer = authorizer().await;
        let connect_info =
            |addr: &str| TcpConnectInfo { local_addr: None, remote_addr: addr.parse().ok() };
        let mut request = Request::new(Body::empty());
        request.extensions_mut().insert(node(NodeRole::Worker));
        request.extensions_mut().insert(connect_info("10.0.0.7:40000"));
        set_caller_headers(&mut request).unwrap();
        request.extensions_mut().insert(node(NodeRole::Manager));
        request.extensions_mut().insert(connect_info("10.0.0.1:40000"));
        assert!(restore_caller(&authorizer, &mut request).unwrap());
        assert_eq!(request.extensions().get::<Caller>(), Some(&node(NodeRole::Worker)));
        let source_addr = |request: &Request<Body>| {
            request.extensions().get::<TcpConnectInfo>().and_then(|info| info.remote_addr)
        };
        assert_eq!(source_addr(&request), connect_info("10.0.0.7:40000").remote_addr);
        let spoofed = HeaderValue::from_static("10.0.0.9:1");
        request.headers_mut().insert(REMOTE_ADDR_HEADER, spoofed);
        assert!(!restore_caller(&authorizer, &mut request).unwrap());
        assert_eq!(
            source_addr(&request),
            connect_info("10.0.0.7:40000").remote_addr,
            "client-supplied address should be ignored"
        );
    }

    #[test]
    fn grants_wait_for_the_read_index() {
        for path in GRANTS {
            assert!(is_leader_only_read(path), "{path} is not in the schema");
        }
    }
}
