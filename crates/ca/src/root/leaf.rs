//! The certificates that a root signs: of nodes, of clients of Docker's API, and of the ports on which nodes serve it. What a
//! certificate says is decided here, whatever the request asks for; only the key is the request's.

use std::time::{Duration, SystemTime};

use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose,
    KeyUsagePurpose,
};
use rustls_pki_types::CertificateSigningRequestDer;
use swarm_api::{ClientRole, NodeRole};
use time::OffsetDateTime;

use super::{BACKDATE, Root};
use crate::CaError;
use crate::caller::{API_UNIT, client_unit, node_unit};

/// Of whom a certificate tells, and what he may prove with it.
struct Leaf<'a> {
    kind: &'static str,
    common_name: &'a str,
    unit: &'a str,
    /// By which clients know a server: names and addresses.
    names: Vec<String>,
    usages: Vec<ExtendedKeyUsagePurpose>,
}

impl Root {
    /// Signs the request's key for a node. Returns its certificate in PEM.
    pub fn issue(
        &self,
        csr_der: &[u8],
        node_id: &str,
        role: NodeRole,
        cluster_id: &str,
        validity: Duration,
        now: SystemTime,
    ) -> Result<String, CaError> {
        let unit = node_unit(role);
        let leaf = Leaf {
            kind: "node certificate",
            common_name: node_id,
            unit,
            names: vec![unit.to_owned(), node_id.to_owned()],
            usages: vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        };
        self.certify(csr_der, leaf, cluster_id, validity, now)
    }

    /// Signs the request's key for a client of Docker's API.
    pub fn issue_client_cert(
        &self,
        csr_der: &[u8],
        name: &str,
        role: ClientRole,
        cluster_id: &str,
        validity: Duration,
        now: SystemTime,
    ) -> Result<String, CaError> {
        let leaf = Leaf {
            kind: "client certificate",
            common_name: name,
            unit: client_unit(role),
            names: Vec::new(),
            usages: vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        self.certify(csr_der, leaf, cluster_id, validity, now)
    }

    /// Signs the request's key for the port on which the node `node_id` serves Docker's API under these names and addresses.
    pub fn issue_api_server_cert(
        &self,
        csr_der: &[u8],
        node_id: &str,
        names: Vec<String>,
        cluster_id: &str,
        validity: Duration,
        now: SystemTime,
    ) -> Result<String, CaError> {
        let leaf = Leaf {
            kind: "certificate of Docker's API",
            common_name: node_id,
            unit: API_UNIT,
            names,
            usages: vec![ExtendedKeyUsagePurpose::ServerAuth],
        };
        self.certify(csr_der, leaf, cluster_id, validity, now)
    }

    fn certify(
        &self,
        csr_der: &[u8],
        leaf: Leaf<'_>,
        cluster_id: &str,
        validity: Duration,
        now: SystemTime,
    ) -> Result<String, CaError> {
        let request =
            CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(csr_der))
                .map_err(|e| CaError::malformed("certificate request", e))?;
        let mut params =
            CertificateParams::new(leaf.names).map_err(|e| CaError::malformed(leaf.kind, e))?;
        params.distinguished_name.push(DnType::CommonName, leaf.common_name);
        params.distinguished_name.push(DnType::OrganizationalUnitName, leaf.unit);
        params.distinguished_name.push(DnType::OrganizationName, cluster_id);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = leaf.usages;
        params.not_before = OffsetDateTime::from(now) - BACKDATE;
        params.not_after = OffsetDateTime::from(now) + validity;
        self.sign(leaf.kind, |issuer| params.signed_by(&request.public_key, issuer))
    }
}
