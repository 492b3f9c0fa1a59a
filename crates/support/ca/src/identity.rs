//! The local node identity: its key, its certificate and the root CAs that it trusts.

#[cfg(target_os = "linux")]
pub(crate) mod storage;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::CertificateParams;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::sign::CertifiedKey;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use swarm_api::{NodeRole, NodeTlsInfo};
use zeroize::Zeroizing;

use crate::CaError;
use crate::caller::Subject;
use crate::root::BACKDATE;
use crate::trust::{MAX_SKEW, TrustStore, clock_offset_secs, parse_chain};

const CERTIFICATE_CONTEXT: &str = "node certificate";

/// Generates a private key and a certificate signing request. Returns the key as PEM and the
/// request as DER.
pub fn new_csr() -> Result<(Zeroizing<String>, Vec<u8>), CaError> {
    let key = crate::key::generate().map_err(|e| CaError::malformed("node key", e))?;
    let key = Zeroizing::new(key);
    let request = CertificateParams::default()
        .serialize_request(&*key)
        .map_err(|e| CaError::malformed("certificate request", e))?;
    Ok((Zeroizing::new(key.serialize_pem()), request.der().to_vec()))
}

/// A node's certificate, private key and trusted root CAs.
#[derive(Clone)]
pub struct Identity {
    /// Node ID, from the common name.
    pub node_id: String,
    /// Node role, from the organizational unit.
    pub role: NodeRole,
    /// Cluster ID, from the organization.
    pub cluster_id: String,
    /// Certificate chain, leaf first.
    pub certificate_pem: String,
    /// Private key in PKCS#8 format.
    pub key_pem: Zeroizing<String>,
    /// Trusted root CAs: the current one, followed by the next one during a rotation.
    pub root_pem: String,
    /// Start of the validity period.
    pub not_before: SystemTime,
    /// End of the validity period.
    pub not_after: SystemTime,
    /// Local time at which the certificate was received.
    pub received_at: SystemTime,
    certified_key: Arc<CertifiedKey>,
    trust_store: Arc<TrustStore>,
}

impl Identity {
    /// Creates an identity from a certificate that a manager issued for `key_pem`.
    pub fn new(
        certificate_pem: String,
        key_pem: Zeroizing<String>,
        root_pem: String,
    ) -> Result<Self, CaError> {
        let certified = certified_key(&certificate_pem, &key_pem)?;
        let leaf =
            certified.end_entity_cert().map_err(|e| CaError::malformed(CERTIFICATE_CONTEXT, e))?;
        let subject = Subject::from_der(leaf)?;
        let trust = TrustStore::from_pem(&root_pem)?;

        let not_before = from_unix_secs(subject.not_before);
        Ok(Self {
            node_id: subject.node_id,
            role: subject.role,
            cluster_id: subject.cluster_id,
            certificate_pem,
            key_pem,
            root_pem,
            not_before,
            not_after: from_unix_secs(subject.not_after),
            received_at: not_before + BACKDATE,
            certified_key: Arc::new(certified),
            trust_store: Arc::new(trust),
        })
    }

    /// Sets the local time of receipt, from which the clock offset to the managers is derived.
    #[must_use]
    pub fn with_received_at(mut self, local_time: SystemTime) -> Self {
        self.received_at = local_time;
        self
    }

    /// Returns a copy of the identity with different trusted root CAs.
    pub fn with_roots(&self, root_pem: &str) -> Result<Self, CaError> {
        let trust_store = Arc::new(TrustStore::from_pem(root_pem)?);
        Ok(Self { root_pem: root_pem.to_owned(), trust_store, ..self.clone() })
    }

    /// Validates a renewed identity and returns it. `next` must have the same node and cluster IDs
    /// and be signed by a trusted root CA.
    pub fn validate_renewal(&self, next: Identity) -> Result<Identity, CaError> {
        if next.node_id != self.node_id || next.cluster_id != self.cluster_id {
            let message = format!(
                "issued for node {} of swarm {}, but this is node {} of swarm {}",
                next.node_id, next.cluster_id, self.node_id, self.cluster_id
            );
            return Err(CaError::malformed(CERTIFICATE_CONTEXT, message));
        }

        next.trust_store
            .verify_ignoring_time(&next.certified_key.cert)
            .map_err(|e| CaError::malformed(CERTIFICATE_CONTEXT, e))?;
        Ok(next)
    }

    /// Returns the time of issuance according to the manager's clock.
    pub fn issued_at(&self) -> SystemTime {
        self.not_before + BACKDATE
    }

    /// Returns the local time at which `fraction` of the certificate's lifetime has elapsed.
    pub fn renewal_time(&self, fraction: f64) -> SystemTime {
        let lifetime = self.not_after.duration_since(self.issued_at()).unwrap_or_default();

        // After a load, the time of receipt is the file's modification time, which moves forward if
        // the file is copied. Clamp it so that renewal is not postponed.
        let received_at = self.received_at.min(self.issued_at() + MAX_SKEW);
        received_at + lifetime.mul_f64(fraction)
    }

    /// Returns whether the certificate has expired at `local_time`, corrected for clock offset.
    pub fn is_expired(&self, local_time: SystemTime) -> bool {
        let offset = self.clock_offset_secs();
        let skew = Duration::from_secs(offset.unsigned_abs());
        let end = if offset < 0 { self.not_after - skew } else { self.not_after + skew };
        local_time > end
    }

    /// Returns how many seconds the local clock was ahead of the managers' clock when the
    /// certificate was received.
    pub(crate) fn clock_offset_secs(&self) -> i64 {
        clock_offset_secs(self.received_at, self.issued_at())
    }

    /// Returns the TLS information that the node reports to the managers.
    pub fn tls_info(&self) -> NodeTlsInfo {
        let not_before = self.not_before.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        NodeTlsInfo {
            trust_roots: self.trust_store.digests(),
            issuer: self.issuer_digest(),
            not_before: not_before.cast_signed(),
        }
    }

    /// Returns the digest of the trusted root CA that directly signed the certificate, or an empty
    /// string if there is none.
    pub fn issuer_digest(&self) -> String {
        let leaf = self.certified_key.cert.first();
        leaf.and_then(|leaf| self.trust_store.issuer_digest(leaf)).unwrap_or_default()
    }

    pub(crate) fn certified_key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.certified_key)
    }

    pub(crate) fn trust_store(&self) -> Arc<TrustStore> {
        Arc::clone(&self.trust_store)
    }
}

/// Converts a time in a certificate. Times before the Unix epoch become the epoch.
pub(crate) fn from_unix_secs(seconds: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0))
}

/// Parses a certificate chain and key for TLS. The decoded key is zeroized after use.
pub(crate) fn certified_key(certificate_pem: &str, key_pem: &str) -> Result<CertifiedKey, CaError> {
    let chain = parse_chain(certificate_pem)?;

    // Discard the parser error because it could contain key material.
    let der = PrivateKeyDer::from_pem_slice(key_pem.as_bytes())
        .map(Zeroizing::new)
        .map_err(|_| CaError::malformed("node key", "expected a PEM-encoded private key"))?;
    let key = any_supported_type(&der).map_err(|e| CaError::malformed("node key", e))?;

    let certified = CertifiedKey::new(chain, key);
    certified.keys_match().map_err(|e| CaError::malformed(CERTIFICATE_CONTEXT, e))?;
    Ok(certified)
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity")
            .field("node_id", &self.node_id)
            .field("role", &self.role)
            .field("cluster_id", &self.cluster_id)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
