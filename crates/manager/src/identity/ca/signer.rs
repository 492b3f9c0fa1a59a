//! Signs certificates. During a root rotation the new root signs, and its cross-signed certificate is added to the chain.

use std::time::{Duration, SystemTime};

use swarm_api::time::or_default;
use swarm_api::{ClientRole, Cluster, NodeRole, RootCa};
use swarm_ca::Root;

use super::CERT_EXPIRY;
use crate::error::ApiError;

/// Signs for the cluster as one view shows it.
pub struct Signer<'a> {
    cluster: &'a Cluster,
    root: Root,
    /// The cross-signed certificate of the new root; empty if there is no rotation.
    cross_signed_pem: &'a str,
}

impl<'a> Signer<'a> {
    /// As `cluster` says.
    pub fn new(cluster: &'a Cluster) -> Result<Self, ApiError> {
        let root_ca = cluster.root_ca.as_ref().ok_or_else(ApiError::initializing)?;
        let (certificate, key, cross_signed_pem) = match &root_ca.rotation {
            Some(r) => (&r.certificate_pem, &r.key_pem, r.cross_signed_pem.as_str()),
            None => (&root_ca.certificate_pem, &root_ca.key_pem, ""),
        };
        let root = Root::from_pem(certificate, Some(key))
            .map_err(|error| ApiError::Internal(error.to_string()))?;
        Ok(Self { cluster, root, cross_signed_pem })
    }

    /// A certificate for the request's key: the chain in PEM, leaf first.
    pub fn sign(
        &self,
        csr_der: &[u8],
        node_id: &str,
        role: NodeRole,
        now: SystemTime,
    ) -> Result<String, ApiError> {
        let validity = cert_validity(self.cluster);
        let leaf = self.root.issue(csr_der, node_id, role, &self.cluster.id, validity, now);
        let leaf = leaf.map_err(|error| ApiError::Invalid(error.to_string()))?;
        Ok(leaf + self.cross_signed_pem)
    }

    /// A certificate for the port on which a node serves Docker's API: the chain in PEM, which also leads to earlier roots.
    pub fn sign_for_api(
        &self,
        csr_der: &[u8],
        node_id: &str,
        names: Vec<String>,
        now: SystemTime,
    ) -> Result<String, ApiError> {
        let (id, validity) = (&self.cluster.id, cert_validity(self.cluster));
        let leaf = self.root.issue_api_server_cert(csr_der, node_id, names, id, validity, now);
        let leaf = leaf.map_err(|error| ApiError::Invalid(error.to_string()))?;
        let earlier = self.cluster.root_ca.iter().flat_map(|root| &root.cross_signed_pem);
        Ok(leaf + self.cross_signed_pem + &earlier.map(String::as_str).collect::<String>())
    }

    /// A certificate for a client of Docker's API, PEM.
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

/// Life of a certificate.
fn cert_validity(cluster: &Cluster) -> Duration {
    let expiry = cluster.spec.as_ref().and_then(|s| s.node_cert_expiry.as_ref());
    or_default(expiry, CERT_EXPIRY)
}

/// The roots that nodes trust, PEM: the present one, and the one that is to come.
pub fn trusted_roots(root_ca: &RootCa) -> String {
    let next = root_ca.rotation.as_ref().map_or("", |r| r.certificate_pem.as_str());
    format!("{}{next}", root_ca.certificate_pem)
}

/// Digest of the root that certificates are to be from.
pub fn issuing_digest(root_ca: &RootCa) -> String {
    root_ca.rotation.as_ref().map_or(&root_ca.digest, |r| &r.digest).clone()
}
