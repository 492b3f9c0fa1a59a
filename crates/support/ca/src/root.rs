//! The cluster's root CA, which signs all other certificates. Uses ECDSA P-256 unless the user
//! supplies a CA.

use std::time::{Duration, SystemTime};

use base64::Engine;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use time::OffsetDateTime;
use zeroize::Zeroizing;

pub(crate) use self::cross::copy_name;
use crate::CaError;
use crate::digest::der_digest;

mod cross;
mod import;
mod leaf;
#[cfg(test)]
mod tests;

/// Validity period of a generated root CA.
const ROOT_VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);
/// Amount by which certificates are backdated, to tolerate nodes with slow clocks.
pub const BACKDATE: Duration = Duration::from_secs(24 * 3600);

/// Returns the start of validity for certificates that cannot be replaced automatically: those of
/// CAs and clients. It is a fixed date, so that they work even if the clock was ahead at `now`.
pub(crate) fn undated_start(now: SystemTime) -> OffsetDateTime {
    const YEAR_2000: Duration = Duration::from_secs(946_684_800);
    (OffsetDateTime::UNIX_EPOCH + YEAR_2000).min(OffsetDateTime::from(now) - BACKDATE)
}

/// A root CA certificate, with its private key if this node can sign.
#[derive(Clone)]
pub struct Root {
    certificate_pem: String,
    certificate: CertificateDer<'static>,
    key_pem: Option<Zeroizing<String>>,
}

impl Root {
    /// Generates a root CA for a new cluster.
    pub fn generate(cluster_id: &str, now: SystemTime) -> Result<Self, CaError> {
        let key = crate::key::generate().map_err(|e| CaError::malformed("root key", e))?;
        let key = Zeroizing::new(key);

        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "swarm-ca");
        params.distinguished_name.push(DnType::OrganizationName, cluster_id);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = undated_start(now);
        params.not_after = OffsetDateTime::from(now) + ROOT_VALIDITY;

        let certificate =
            params.self_signed(&*key).map_err(|e| CaError::malformed("root certificate", e))?;
        let key_pem = Zeroizing::new(key.serialize_pem());
        Self::from_pem(&certificate.pem(), Some(&key_pem))
    }

    /// Parses a root CA from the first certificate in `certificate_pem`.
    pub fn from_pem(certificate_pem: &str, key_pem: Option<&str>) -> Result<Self, CaError> {
        let certificate = CertificateDer::from_pem_slice(certificate_pem.as_bytes())
            .map_err(|e| CaError::malformed("root certificate", e))?;
        Ok(Self {
            certificate_pem: to_pem(&certificate),
            certificate,
            key_pem: key_pem.map(|key| Zeroizing::new(key.to_owned())),
        })
    }

    /// Parses all root CA certificates in `pem`, without keys.
    pub fn from_pem_bundle(pem: &str) -> Result<Vec<Self>, CaError> {
        let mut roots = Vec::new();
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            let certificate = certificate.map_err(|e| CaError::malformed("root", e))?;
            roots.push(Self { certificate_pem: to_pem(&certificate), certificate, key_pem: None });
        }
        Ok(roots)
    }

    /// Returns the PEM-encoded certificate.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Returns the DER-encoded certificate.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Returns the private key as PKCS#8 PEM, if available.
    pub fn key_pem(&self) -> Option<&str> {
        self.key_pem.as_ref().map(|key| key.as_str())
    }

    /// Returns the digest pinned by join tokens: the SHA-256 of the DER certificate as 50 base 36
    /// digits.
    pub fn digest(&self) -> String {
        der_digest(&self.certificate)
    }

    /// Calls `build` with this CA as the issuer and returns the signed certificate as PEM. The key
    /// is parsed for each call and zeroized afterward.
    fn sign(
        &self,
        context: &'static str,
        build: impl FnOnce(&Issuer<'_, &KeyPair>) -> Result<Certificate, rcgen::Error>,
    ) -> Result<String, CaError> {
        let key_pem = self.key_pem.as_ref().ok_or(CaError::NoKey)?;
        let key = KeyPair::from_pem(key_pem).map_err(|e| CaError::malformed("root key", e))?;
        let key = Zeroizing::new(key);
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &*key)
            .map_err(|e| CaError::malformed("root certificate", e))?;

        let certificate = build(&issuer).map_err(|e| CaError::malformed(context, e))?;
        Ok(certificate.pem())
    }
}

fn to_pem(certificate: &CertificateDer<'_>) -> String {
    encode_pem("CERTIFICATE", certificate)
}

/// Encodes `der` as PEM (RFC 7468), with 64-character lines.
pub(crate) fn encode_pem(label: &str, der: &[u8]) -> String {
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines: Vec<_> = text.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

impl std::fmt::Debug for Root {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Root").field("digest", &self.digest()).finish_non_exhaustive()
    }
}
