//! The node CA service. Returns the root CA certificate to any caller, issues node certificates to
//! holders of a join token, and renews existing certificates. A node with an expired certificate
//! proves possession of its key instead (`ca::recovery`).
//!
//! Issuing the first certificate creates the node object. The node ID is derived from the CSR, so a
//! retried join yields the same node. Renewed certificates carry the node's current role.

use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use swarm_access::authorize::{calling_node, find_member, is_removed};
use swarm_access::error::ApiError;
use swarm_access::object_id;
use swarm_api::id::{Id, IdBuf};
use swarm_ca::JoinToken;
use swarm_controller::clock::{Clock, IssueTime};
use swarm_raft_store::{Store, View};
use swarm_rpc::audit;
use swarm_rpc::prelude::*;
use swarm_throttle::{Rate, RateLimiter};
use tonic::{Request, Response, Status};

use crate::{hostname, temporary_token};

pub use recovery::RecoveryService;
pub use removal::revoke_certificate;
pub use signer::{Signer, issuing_digest, trusted_roots};

/// Limit of joins, so that a stolen join token cannot fill the managers' stores. The burst allows a
/// scripted setup.
const JOIN_RATE: Rate = Rate { burst: 200, interval: Duration::from_millis(200) };
/// Limit of detailed responses to invalid join tokens, enough to cover typos.
const FAILURE_RATE: Rate = Rate { burst: 30, interval: Duration::from_secs(2) };
/// Maximum number of nodes, including down nodes. At this size the heartbeat period is ten seconds.
const MAX_NODES: usize = 10_000;

mod api_port;
mod recovery;
mod removal;
mod signer;
#[cfg(test)]
mod tests;

/// Default validity of a node certificate.
pub const DEFAULT_CERT_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);

/// Implementation of the node CA gRPC service.
pub struct NodeCa {
    store: Store,
    clock: Clock,
    failure_limit: Mutex<RateLimiter<SystemTime>>,
    join_limiter: Mutex<RateLimiter<SystemTime>>,
}

impl NodeCa {
    /// Creates a service that signs with the root CA in `store`.
    pub fn new(store: Store, clock: Clock) -> Self {
        Self { store, clock, failure_limit: Mutex::default(), join_limiter: Mutex::default() }
    }

    /// Signs the certificate and creates the node object in one transaction, unless an earlier
    /// attempt already created it. A concurrent root CA rotation therefore cannot leave an orphaned
    /// node.
    async fn issue_for_join(
        &self,
        request: IssueCertificateRequest,
        audit_object: &audit::ObjectName,
    ) -> Result<IssueCertificateResponse, ApiError> {
        name::validate_node_hostname(&request.hostname)
            .map_err(|e| ApiError::Invalid(e.to_string()))?;

        // A backward step of the clock must not revive an expired token.
        let now = self.clock.system_time() + self.clock.lag();
        let node_id = IdBuf::new(object_id::from_request(&request.csr_der));

        // Reject invalid tokens before starting a transaction.
        let token: JoinToken = request.token.parse().map_err(|_| self.reject_token(now))?;
        let view = self.store.view();
        let cluster = view.cluster().ok_or_else(ApiError::initializing)?;
        if role_for_token(cluster, &token, &node_id, now).is_none() {
            return Err(self.reject_token(now));
        }

        if self.store.view().get::<Node>(&node_id).is_none() {
            self.check_join_limits(now)?;
            // Anonymous calls are audited only if an object name is set, so the join rate limit
            // also bounds these audit events.
            audit_object.set(format!("node {}", request.hostname));
        }

        let time = self.clock.issue_time();
        let issued = self
            .store
            .transact(self.clock.now(), |tx| {
                let view = tx.view().clone();
                let cluster = view.cluster().ok_or_else(ApiError::initializing)?;
                let role = role_for_token(cluster, &token, &node_id, now)
                    .ok_or_else(|| self.reject_token(now))?;
                cluster
                    .check_node_version(&request.version)
                    .map_err(|error| ApiError::Conflict(error.to_string()))?;

                // An earlier attempt has created the node, and its role may have changed since.
                if view.get::<Node>(&node_id).is_some() {
                    return issue_for_member(&view, cluster, &node_id, &request.csr_der, time);
                }

                let issued =
                    issue_node_certificate(&view, cluster, &request.csr_der, &node_id, role, time)?;
                let spec = NodeSpec {
                    annotations: Some(Annotations::default()),
                    desired_role: role.into(),
                    availability: request.availability,
                };
                let mut node = new_node(&node_id, &request.hostname, spec);
                hostname::claim(&view, &Node::default(), &mut node, None);
                tx.create(node)?;

                if let Some(updated) = temporary_token::consume(cluster, &token, &node_id) {
                    tx.update(updated)?;
                }
                Ok::<_, ApiError>(issued)
            })
            .await?;

        let data_path_port = self.store.view().cluster().map_or(0, |c| c.data_path_port);
        Ok(IssueCertificateResponse {
            node_id: node_id.into(),
            role: issued.role,
            certificate_pem: issued.certificate_pem,
            root_ca_pem: issued.root_ca_pem,
            data_path_port,
        })
    }

    /// Enforces the maximum cluster size and the join rate limit.
    fn check_join_limits(&self, now: SystemTime) -> Result<(), ApiError> {
        if self.store.view().count::<Node>() >= MAX_NODES {
            return Err(ApiError::Conflict(format!(
                "the swarm has reached the limit of {MAX_NODES} nodes: remove unused nodes"
            )));
        }
        if self.join_limiter.lock().try_acquire(JOIN_RATE, now) {
            Ok(())
        } else {
            Err(ApiError::RateLimited(
                "too many nodes have joined recently: try again in a minute; if these joins are \
                 unexpected, rotate the join tokens"
                    .into(),
            ))
        }
    }

    /// Returns the error for an invalid token. Valid tokens are never rate-limited.
    fn reject_token(&self, now: SystemTime) -> ApiError {
        let message = "a valid join token is necessary to join this cluster: run `swarmctl \
                       cluster join-token worker` or \
                       `swarmctl cluster join-token manager` on a manager \
                       (a temporary token may have expired or already been used)";
        self.record_failure(now, ApiError::Denied(message.into()))
    }

    /// Records a failure and returns `error`, or a rate limit error after too many failures.
    fn record_failure(&self, now: SystemTime, error: ApiError) -> ApiError {
        let mut failures = self.failure_limit.lock();
        if failures.try_acquire(FAILURE_RATE, now) {
            error
        } else {
            ApiError::RateLimited("too many failed attempts to join: wait a minute".into())
        }
    }

    fn renew(&self, node_id: &Id<Node>, csr_der: &[u8]) -> Result<IssuedCertificate, ApiError> {
        let view = self.store.view();
        let cluster = view.cluster().ok_or_else(ApiError::initializing)?;
        issue_for_member(&view, cluster, node_id, csr_der, self.clock.issue_time())
    }
}

/// An issued certificate with its role and trusted root CAs.
type IssuedCertificate = RenewCertificateResponse;

/// Issues a certificate with the member's current role.
fn issue_for_member(
    view: &View,
    cluster: &Cluster,
    node_id: &Id<Node>,
    csr_der: &[u8],
    time: IssueTime,
) -> Result<IssuedCertificate, ApiError> {
    let role = find_member(view, node_id)?.role();
    issue_node_certificate(view, cluster, csr_der, node_id, role, time)
}

/// Signs a node certificate with the cluster's root CA. Fails if the node was removed.
pub fn sign(
    view: &View,
    cluster: &Cluster,
    csr_der: &[u8],
    node_id: &Id<Node>,
    role: NodeRole,
    now: SystemTime,
) -> Result<String, ApiError> {
    issue_node_certificate(view, cluster, csr_der, node_id, role, IssueTime::at(now))
        .map(|issued| issued.certificate_pem)
}

fn issue_node_certificate(
    view: &View,
    cluster: &Cluster,
    csr_der: &[u8],
    node_id: &Id<Node>,
    role: NodeRole,
    time: IssueTime,
) -> Result<IssuedCertificate, ApiError> {
    if is_removed(view, node_id) {
        return Err(ApiError::NodeRemoved(node_id.into()));
    }

    let certificate_pem = Signer::new(cluster)?.sign(csr_der, node_id, role, time)?;
    let root_ca_pem = cluster.root_ca.as_ref().map(trusted_roots).unwrap_or_default();
    Ok(IssuedCertificate { role: role.into(), certificate_pem, root_ca_pem })
}

/// Builds the object for a newly joined node.
pub fn new_node(node_id: &Id<Node>, hostname: &str, spec: NodeSpec) -> Node {
    let role = spec.desired_role;
    let description = NodeDescription { hostname: hostname.to_owned(), ..Default::default() };
    let certificate =
        NodeCertificate { state: CertState::CertIssued.into(), role, ..NodeCertificate::default() };
    Node {
        id: node_id.into(),
        spec: Some(spec),
        role,
        description: Some(description),
        status: Some(NodeStatus::default()),
        certificate: Some(certificate),
        // Must not be empty, or any later hostname would be treated as verified.
        join_hostname: if hostname.is_empty() { node_id } else { hostname }.to_owned(),
        ..Node::default()
    }
}

/// Returns the role that the token grants to the node `node_id`, or `None` if the token is invalid.
fn role_for_token(
    cluster: &Cluster,
    provided: &JoinToken,
    node_id: &Id<Node>,
    now: SystemTime,
) -> Option<NodeRole> {
    if let Some(token) = temporary_token::find_valid(cluster, provided, node_id, now) {
        return Some(token.role());
    }

    let tokens = cluster.root_ca.as_ref()?.join_tokens.as_ref()?;
    for (expected, role) in
        [(&tokens.manager, NodeRole::Manager), (&tokens.worker, NodeRole::Worker)]
    {
        if expected.parse::<JoinToken>().is_ok_and(|expected| expected.matches(provided)) {
            return Some(role);
        }
    }
    None
}

impl node_ca_server::NodeCa for NodeCa {
    async fn get_root_ca(
        &self,
        _: Request<GetRootCaRequest>,
    ) -> Result<Response<GetRootCaResponse>, Status> {
        let view = self.store.view();
        let root =
            view.cluster().and_then(|c| c.root_ca.as_ref()).ok_or_else(ApiError::initializing)?;
        let certificate_pem = trusted_roots(root);
        Ok(Response::new(GetRootCaResponse { certificate_pem }))
    }

    async fn issue_certificate(
        &self,
        request: Request<IssueCertificateRequest>,
    ) -> Result<Response<IssueCertificateResponse>, Status> {
        let audit_object = request.extensions().get().cloned().unwrap_or_default();
        Ok(Response::new(self.issue_for_join(request.into_inner(), &audit_object).await?))
    }

    async fn cancel_join(
        &self,
        request: Request<CancelJoinRequest>,
    ) -> Result<Response<CancelJoinResponse>, Status> {
        let node_id = calling_node(&request)?;
        if request.get_ref().node_id != node_id.as_str() {
            return Err(Status::invalid_argument("a node can cancel only its own join"));
        }

        let now = self.clock.system_time();
        self.store.transact(self.clock.now(), |tx| removal::cancel_join(tx, &node_id, now)).await?;
        Ok(Response::new(CancelJoinResponse {}))
    }

    async fn renew_certificate(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Result<Response<RenewCertificateResponse>, Status> {
        let node_id = calling_node(&request)?;
        Ok(Response::new(self.renew(&node_id, &request.into_inner().csr_der)?))
    }

    async fn issue_api_certificate(
        &self,
        request: Request<IssueApiCertificateRequest>,
    ) -> Result<Response<IssueApiCertificateResponse>, Status> {
        let node_id = calling_node(&request)?;
        let view = self.store.view();
        let remote_ip = request.remote_addr().map(|remote_ip| remote_ip.ip());
        Ok(Response::new(api_port::issue(
            &view,
            &node_id,
            remote_ip,
            request.into_inner(),
            &self.clock,
        )?))
    }
}
