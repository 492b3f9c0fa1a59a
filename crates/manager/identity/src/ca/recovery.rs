//! Replaces the expired certificate of a member node that proves possession of its key. Only the
//! latest certificate recorded for the node is accepted, because backups may contain older keys.
//!
//! Every manager serves this from its local view, because managers cannot elect a leader if all of
//! their certificates have expired. A lagging manager may issue a certificate to a recently removed
//! node; the other managers still reject that node.

use swarm_access::authorize::{find_member, is_removed};
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_ca::check_recovery;
use swarm_rpc::prelude::*;
use tonic::{Request, Response, Status};

use super::{IssuedCertificate, NodeCa, Signer, trusted_roots};

impl NodeCa {
    /// Verifies the proof of key possession and issues a new certificate to the node.
    pub(super) fn recover(
        &self,
        request: &RecoverCertificateRequest,
    ) -> Result<IssuedCertificate, ApiError> {
        let now = self.clock.system_time();
        let view = self.store.view();
        let cluster = view.cluster().ok_or_else(ApiError::initializing)?;
        let root_ca = cluster.root_ca.as_ref().ok_or_else(ApiError::initializing)?;

        let claim = check_recovery(
            &request.certificate_pem,
            &request.csr_der,
            &request.signature,
            &trusted_roots(root_ca),
            &cluster.id,
        )
        .map_err(|error| {
            let message = format!("cannot recover certificate: {error}");
            self.record_failure(now, ApiError::Denied(message))
        })?;

        // The node would replace a good certificate with an expired one, which it could not recover
        // later, because it seems older than the recorded one.
        let is_premature = claim.not_before > swarm_api::time::timestamp(now).seconds;
        if is_premature && cluster.was_created_after(now.into()) {
            let message = "this manager's clock is set to a time before the swarm was created";
            return Err(ApiError::Unavailable(message.into()));
        }

        let node_id = claim.node_id;
        if is_removed(&view, Id::new(&node_id)) {
            return Err(ApiError::NodeRemoved(node_id));
        }

        let tls = view
            .get::<Node>(Id::new(&node_id))
            .and_then(|node| node.description.as_ref()?.tls.as_ref());
        if tls.is_some_and(|tls| claim.not_before < tls.not_before) {
            let message = format!(
                "cannot recover certificate: node {node_id} was issued a newer certificate; if \
                 it was lost, join the node again"
            );
            return Err(self.record_failure(now, ApiError::Denied(message)));
        }

        let signer = Signer::new(cluster)?;
        let role = find_member(&view, Id::new(&node_id))?.role();
        let certificate_pem =
            signer.sign(&request.csr_der, &node_id, role, self.clock.issue_time())?;

        tracing::info!(node = node_id, "replaced an expired certificate");
        Ok(IssuedCertificate {
            role: role.into(),
            certificate_pem,
            root_ca_pem: trusted_roots(root_ca),
        })
    }
}

/// Certificate recovery service. Requests are not forwarded to the leader.
pub struct RecoveryService(pub std::sync::Arc<NodeCa>);

impl node_recovery_server::NodeRecovery for RecoveryService {
    async fn recover_certificate(
        &self,
        request: Request<RecoverCertificateRequest>,
    ) -> Result<Response<RenewCertificateResponse>, Status> {
        Ok(Response::new(self.0.recover(request.get_ref())?))
    }
}
