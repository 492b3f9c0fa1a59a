//! Import of a user-supplied root CA. Certificates that would cause failures later are rejected up
//! front.

use std::time::{Duration, SystemTime};

use rcgen::{KeyPair, PublicKeyData};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use swarm_api::NodeRole;
use x509_parser::prelude::X509Certificate;
use zeroize::Zeroizing;

use super::cross::parse_certificate;
use super::{BACKDATE, Root};
use crate::trust::{TrustStore, unix_secs};
use crate::{CaError, new_csr};

const CERTIFICATE_CONTEXT: &str = "CA certificate";
const KEY_CONTEXT: &str = "CA key";
/// Minimum remaining validity, as in Docker. A root CA with less would soon need another rotation.
const MIN_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3600);

impl Root {
    /// Imports a user-supplied root CA. Fails unless it is usable and valid for at least a year
    /// from `now`.
    pub fn import(certificate_pem: &str, key_pem: &str, now: SystemTime) -> Result<Self, CaError> {
        let certificates = CertificateDer::pem_slice_iter(certificate_pem.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(invalid_certificate)?;
        match certificates.len() {
            1 => {}
            0 => return Err(invalid_certificate("no certificate found")),
            count => {
                let message = format!("expected exactly one root certificate, found {count}");
                return Err(invalid_certificate(message));
            }
        }

        let key = read_key(key_pem)?;
        let key_pem = Zeroizing::new(key.serialize_pem());
        let root = Self::from_pem(certificate_pem, Some(&key_pem)).map_err(invalid_certificate)?;

        let parsed = parse_certificate(&root)?;
        check_purpose(&parsed)?;
        check_validity(&parsed, now)?;
        if parsed.public_key().raw != key.subject_public_key_info() {
            return Err(CaError::malformed(KEY_CONTEXT, "does not match the CA certificate"));
        }

        root.self_test(now)?;
        Ok(root)
    }

    /// Returns whether `other` has the same public key, in which case rotating to it would have no
    /// effect.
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
        let leaf = CertificateDer::from_pem_slice(leaf.as_bytes()).map_err(invalid_certificate)?;

        let trust = TrustStore::from_pem(&self.certificate_pem).map_err(unverifiable)?;
        trust.verify_ignoring_time(&[leaf]).map_err(unverifiable)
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
    let Ok(key) = KeyPair::from_pem(key_pem) else {
        let message = "expected a PEM-encoded ECDSA, RSA or Ed25519 private key in PKCS#8, SEC 1 \
                       or PKCS#1 format";
        return Err(CaError::malformed(KEY_CONTEXT, message));
    };
    Ok(Zeroizing::new(key))
}

fn check_purpose(certificate: &X509Certificate<'_>) -> Result<(), CaError> {
    let constraints = certificate.basic_constraints().map_err(invalid_certificate)?;
    if !constraints.is_some_and(|constraints| constraints.value.ca) {
        let message = "not a certificate authority (the CA basic constraint is not set)";
        return Err(invalid_certificate(message));
    }

    // A certificate without the key usage extension may be used for anything.
    let usage = certificate.key_usage().map_err(invalid_certificate)?;
    if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
        return Err(invalid_certificate("key usage does not allow certificate signing"));
    }
    Ok(())
}

fn check_validity(certificate: &X509Certificate<'_>, now: SystemTime) -> Result<(), CaError> {
    let start = certificate.validity().not_before;
    let end = certificate.validity().not_after;

    if end.timestamp() <= unix_secs(now) {
        return Err(invalid_certificate(format!("expired on {end}")));
    }
    // The managers' clock may be behind the clock of the machine that created the CA.
    if start.timestamp() > unix_secs(now + BACKDATE) {
        return Err(invalid_certificate(format!("not valid before {start}")));
    }
    if end.timestamp() < unix_secs(now + MIN_VALIDITY) {
        let message = format!("must be valid for at least one year, but expires on {end}");
        return Err(invalid_certificate(message));
    }
    Ok(())
}

fn invalid_certificate(reason: impl ToString) -> CaError {
    CaError::malformed(CERTIFICATE_CONTEXT, reason)
}

fn unverifiable(reason: impl std::fmt::Display) -> CaError {
    invalid_certificate(format!("nodes would fail to verify its certificates: {reason}"))
}
