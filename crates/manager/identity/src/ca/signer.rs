//! Certificate signing. During a root CA rotation, the new root CA signs and its cross-signed
//! certificate is appended to the chain.

use std::time::{Duration, SystemTime};

use swarm_access::error::ApiError;
use swarm_api::time::to_std_or;
use swarm_api::{ClientRole, Cluster, NodeRole, RootCa};
use swarm_ca::Root;
use swarm_controller::clock::IssueTime;

use super::DEFAULT_CERT_VALIDITY;

/// Signs certificates with the cluster's current issuing root CA.
pub struct Signer<'a> {
    cluster: &'a Cluster,
    root: Root,
    /// Cross-signed certificate of the new root CA. Empty if no rotation is in progress.
    cross_signed_pem: &'a str,
    /// Lifetime of the certificates of nodes and their API ports.
    validity: Duration,
}

impl<'a> Signer<'a> {
    /// Creates a signer from the cluster object. Fails if the root CA is missing or invalid.
    pub fn new(cluster: &'a Cluster) -> Result<Self, ApiError> {
        let root_ca = cluster.root_ca.as_ref().ok_or_else(ApiError::initializing)?;
        let (certificate, key, cross_signed_pem) = match &root_ca.rotation {
            Some(r) => (&r.certificate_pem, &r.key_pem, r.cross_signed_pem.as_str()),
            None => (&root_ca.certificate_pem, &root_ca.key_pem, ""),
        };

        let root = Root::from_pem(certificate, Some(key))
            .map_err(|error| ApiError::Internal(error.to_string()))?;
        Ok(Self { cluster, root, cross_signed_pem, validity: cert_validity(cluster) })
    }

    /// Signs a node certificate for the CSR. Returns the PEM chain, leaf first.
    pub fn sign(
        &self,
        csr_der: &[u8],
        node_id: &str,
        role: NodeRole,
        time: IssueTime,
    ) -> Result<String, ApiError> {
        let validity = self.validity + time.extension;
        let leaf = self
            .root
            .issue_node_cert(csr_der, node_id, role, &self.cluster.id, validity, time.start)
            .map_err(|error| ApiError::Invalid(error.to_string()))?;
        Ok(leaf + self.cross_signed_pem)
    }

    /// Signs a server certificate for a node's Docker API port. Returns the PEM chain, including
    /// cross-signed certificates for previous root CAs.
    pub fn sign_for_api(
        &self,
        csr_der: &[u8],
        node_id: &str,
        names: Vec<String>,
        time: IssueTime,
    ) -> Result<String, ApiError> {
        let validity = self.validity + time.extension;
        let mut chain = self
            .root
            .issue_api_server_cert(csr_der, node_id, names, &self.cluster.id, validity, time.start)
            .map_err(|error| ApiError::Invalid(error.to_string()))?;

        chain.push_str(self.cross_signed_pem);
        if let Some(root_ca) = &self.cluster.root_ca {
            chain.push_str(&root_ca.cross_signed_pem.concat());
        }
        Ok(chain)
    }

    /// Signs a Docker API client certificate and returns it as PEM.
    pub fn sign_for_client(
        &self,
        csr_der: &[u8],
        name: &str,
        role: ClientRole,
        validity: Duration,
        now: SystemTime,
    ) -> Result<String, ApiError> {
        let leaf =
            self.root.issue_client_cert(csr_der, name, role, &self.cluster.id, validity, now);
        leaf.map_err(|error| ApiError::Invalid(error.to_string()))
    }
}

/// Returns the configured node certificate validity.
fn cert_validity(cluster: &Cluster) -> Duration {
    let expiry = cluster.spec.as_ref().and_then(|s| s.node_cert_expiry.as_ref());
    to_std_or(expiry, DEFAULT_CERT_VALIDITY)
}

/// Returns the trusted root CAs as PEM: the current one and, during a rotation, the new one.
pub fn trusted_roots(root_ca: &RootCa) -> String {
    let next = root_ca.rotation.as_ref().map_or("", |r| r.certificate_pem.as_str());
    format!("{}{next}", root_ca.certificate_pem)
}

/// Returns the digest of the root CA that issues new certificates.
pub fn issuing_digest(root_ca: &RootCa) -> String {
    root_ca.rotation.as_ref().map_or(&root_ca.digest, |r| &r.digest).clone()
}
