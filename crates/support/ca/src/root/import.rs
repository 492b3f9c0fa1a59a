//! Import of a user-supplied root CA. Certificates that would cause failures later are rejected up front.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{KeyPair, PublicKeyData};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use swarm_api::NodeRole;
use x509_parser::prelude::X509Certificate;
use zeroize::Zeroizing;

use super::cross::parse_certificate;
use super::{BACKDATE, Root};
use crate::trust::TrustStore;
use crate::{CaError, new_csr};

const CERTIFICATE_CONTEXT: &str = "CA certificate";
const KEY_CONTEXT: &str = "CA key";
/// Minimum remaining validity, as in Docker. A root CA with less would soon need another rotation.
const MIN_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3600);

impl Root {
    /// Imports a user-supplied root CA. Fails unless it is usable and valid for at least a year from `now`.
    pub fn import(certificate_pem: &str, key_pem: &str, now: SystemTime) -> Result<Self, CaError> {
        let certificates = CertificateDer::pem_slice_iter(certificate_pem.as_bytes());
        let certificates: Result<Vec<_>, _> = certificates.collect();
        match certificates.map_err(|e| CaError::malformed(CERTIFICATE_CONTEXT, e))?.len() {
            1 => {}
            0 => return Err(CaError::malformed(CERTIFICATE_CONTEXT, "no certificate found")),
            n => {
                let message = format!("expected exactly one root certificate, found {n}");
                return Err(CaError::malformed(CERTIFICATE_CONTEXT, message));
            }
        }
        let key = read_key(key_pem)?;
        let key_pem = Zeroizing::new(key.serialize_pem());
        let root = Self::from_pem(certificate_pem, Some(&key_pem))
            .map_err(|e| CaError::malformed(CERTIFICATE_CONTEXT, e))?;
        let parsed = parse_certificate(&root)?;
        check_purpose(&parsed)?;
        check_validity(&parsed, now)?;
        if parsed.public_key().raw != key.subject_public_key_info() {
            return Err(CaError::malformed(KEY_CONTEXT, "does not match the CA certificate"));
        }
        root.self_test(now)?;
        Ok(root)
    }

    /// Returns whether `other` has the same public key, in which case rotating to it would have no effect.
    pub fn has_same_key(&self, other: &Root) -> bool {
        match (parse_certificate(self), parse_certificate(other)) {
            (Ok(this), Ok(other)) => this.public_key().raw == other.public_key().raw,
            _ => false,
        }
    }

    /// Issues a test certificate and verifies it with the same checks that nodes use.
    fn self_test(&self, now: SystemTime) -> Result<(), CaError> {
        let (_, csr) = new_csr()?;
        let leaf = self.issue_node_cert(&csr, "probe", NodeRole::Worker, "probe", BACKDATE, now)?;
        let leaf = CertificateDer::from_pem_slice(leaf.as_bytes())
            .map_err(|e| CaError::malformed(CERTIFICATE_CONTEXT, e))?;
        let unusable = |e: &dyn std::fmt::Display| {
            CaError::malformed(
                CERTIFICATE_CONTEXT,
                format!("nodes would fail to verify its certificates: {e}"),
            )
        };
        let trust = TrustStore::from_pem(&self.certificate_pem).map_err(|e| unusable(&e))?;
        trust.verify_ignoring_time(&[leaf]).map_err(|e| unusable(&e))
    }
}

fn read_key(key_pem: &str) -> Result<Zeroizing<KeyPair>, CaError> {
    if key_pem.contains("ENCRYPTED") {
        return Err(CaError::malformed(
            KEY_CONTEXT,
            "encrypted keys are not supported: decrypt the key first",
        ));
    }
    // Discard the parser error because it could contain key material.
    let invalid = |_| {
        let message = "expected a PEM-encoded ECDSA, RSA or Ed25519 private key in PKCS#8, SEC 1 \
                       or PKCS#1 format";
        CaError::malformed(KEY_CONTEXT, message)
    };
    KeyPair::from_pem(key_pem).map(Zeroizing::new).map_err(invalid)
}

fn check_purpose(certificate: &X509Certificate<'_>) -> Result<(), CaError> {
    let malformed = |e| CaError::malformed(CERTIFICATE_CONTEXT, e);
    let basic = certificate.basic_constraints().map_err(malformed)?;
    if !basic.is_some_and(|b| b.value.ca) {
        let message = "not a certificate authority (the CA basic constraint is not set)";
        return Err(CaError::malformed(CERTIFICATE_CONTEXT, message));
    }
    let usage = certificate.key_usage().map_err(malformed)?;
    if usage.is_none_or(|u| u.value.key_cert_sign()) {
        Ok(())
    } else {
        Err(CaError::malformed(CERTIFICATE_CONTEXT, "key usage does not allow certificate signing"))
    }
}

fn check_validity(certificate: &X509Certificate<'_>, now: SystemTime) -> Result<(), CaError> {
    let validity = certificate.validity();
    let seconds = |time: SystemTime| {
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
    };
    let reject = |message: String| Err(CaError::malformed(CERTIFICATE_CONTEXT, message));
    if validity.not_after.timestamp() <= seconds(now) {
        return reject(format!("expired on {}", validity.not_after));
    }
    // The managers' clock may be behind the clock of the machine that created the CA.
    if validity.not_before.timestamp() > seconds(now + BACKDATE) {
        return reject(format!("not valid before {}", validity.not_before));
    }
    if validity.not_after.timestamp() < seconds(now + MIN_VALIDITY) {
        let end = validity.not_after;
        return reject(format!("must be valid for at least one year, but expires on {end}"));
    }
    Ok(())
}
