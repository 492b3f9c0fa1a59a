//! Issuance of node, API client and API server certificates. Only the public key is taken from the signing request; the
//! CA sets all other fields.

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

/// Subject and key usages of a leaf certificate.
struct Leaf<'a> {
    kind: &'static str,
    common_name: &'a str,
    unit: &'a str,
    /// Subject alternative names: DNS names and IP addresses.
    names: Vec<String>,
    usages: Vec<ExtendedKeyUsagePurpose>,
}

impl Root {
    /// Issues a node certificate for the key in `csr_der` and returns it as PEM.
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

    /// Issues an API client certificate for the key in `csr_der`.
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

    /// Issues a server certificate for the API listener of node `node_id`, valid for the DNS names and IP addresses in `names`.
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
            kind: "API server certificate",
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
