//! The cluster's CA for routes. Users choose the hosts, so it shares neither its key nor its name
//! with the root CA: no node, manager or API client trusts its certificates.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use swarm_api::{CertificateIssuer, IssuedCertificate};
use time::OffsetDateTime;
use zeroize::Zeroizing;

use super::chain::parse_certificate;
use crate::root::undated_start;
use crate::{BACKDATE, CaError};

const CA_VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);
const LEAF_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);
/// Name in the certificate for the routes without a host.
const DEFAULT_HOST: &str = "localhost";

/// Certificate and key of the CA, as PEM.
pub struct HttpAuthority {
    /// The certificate that clients must trust.
    pub certificate_pem: String,
    /// The signing key.
    pub key_pem: Zeroizing<String>,
}

impl HttpAuthority {
    /// Generates the CA of a cluster.
    pub fn generate(cluster_id: &str, now: SystemTime) -> Result<Self, CaError> {
        Self::generate_named(format!("swarm-http-ca {cluster_id}"), now)
    }

    /// Generates a CA with the specified common name.
    pub(crate) fn generate_named(name: String, now: SystemTime) -> Result<Self, CaError> {
        let malformed = |e| CaError::malformed("HTTP CA", e);
        let key = Zeroizing::new(crate::key::generate().map_err(malformed)?);

        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = undated_start(now);
        params.not_after = OffsetDateTime::from(now) + CA_VALIDITY;

        let certificate_pem = params.self_signed(&*key).map_err(malformed)?.pem();
        Ok(Self { certificate_pem, key_pem: Zeroizing::new(key.serialize_pem()) })
    }

    /// Issues a server certificate with a new key for a route host.
    pub fn issue(&self, host: &str, now: SystemTime) -> Result<IssuedCertificate, CaError> {
        self.issue_extended(host, now, Duration::ZERO)
    }

    /// Like [`Self::issue`], but adds `extension` to the lifetime.
    pub fn issue_extended(
        &self,
        host: &str,
        now: SystemTime,
        extension: Duration,
    ) -> Result<IssuedCertificate, CaError> {
        let host = if host.is_empty() { DEFAULT_HOST } else { host };
        self.issue_named("swarm-route", vec![host.to_owned()], now, LEAF_VALIDITY + extension)
    }

    /// Issues a server certificate with a new key for DNS names and IP addresses.
    pub(crate) fn issue_named(
        &self,
        common_name: &str,
        names: Vec<String>,
        now: SystemTime,
        validity: Duration,
    ) -> Result<IssuedCertificate, CaError> {
        let malformed = |e| CaError::malformed("server certificate", e);
        let ca_key = Zeroizing::new(KeyPair::from_pem(&self.key_pem).map_err(malformed)?);
        let issuer =
            Issuer::from_ca_cert_pem(&self.certificate_pem, &*ca_key).map_err(malformed)?;

        let mut params = CertificateParams::new(names).map_err(malformed)?;
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.not_before = OffsetDateTime::from(now) - BACKDATE;
        params.not_after = OffsetDateTime::from(now) + validity;

        let key = Zeroizing::new(crate::key::generate().map_err(malformed)?);
        let chain = params.signed_by(&*key, &issuer).map_err(malformed)?.pem();
        let key_pem = Zeroizing::new(key.serialize_pem());

        let parsed = parse_certificate(chain.as_bytes(), key_pem.as_bytes())?;
        Ok(IssuedCertificate { issuer: CertificateIssuer::Cluster.into(), ..parsed })
    }
}
