//! The local node identity and its persistence. The key and certificate share one file in the state
//! directory, so a crash cannot leave a mismatched pair. The trusted root CAs are stored in a
//! second file.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rcgen::{CertificateParams, KeyPair};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::sign::CertifiedKey;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use swarm_api::{NodeRole, NodeTlsInfo};
use zeroize::Zeroizing;

use crate::caller::Subject;
use crate::root::BACKDATE;
use crate::trust::{MAX_SKEW, TrustStore, clock_offset_secs, parse_chain};
use crate::{CaError, WrapKey};

const CERTIFICATE_CONTEXT: &str = "node certificate";
const NODE_FILE: &str = "swarm-node.pem";
const ROOT_FILE: &str = "swarm-root-ca.crt";
const CERTIFICATE_START: &str = "-----BEGIN CERTIFICATE-----";
const LOCKED_START: &str = "-----BEGIN SWARM LOCKED KEY-----";
const LOCKED_END: &str = "-----END SWARM LOCKED KEY-----";
/// Associated data used when wrapping the node key.
const KEY_WRAP_CONTEXT: &str = "node tls key";

/// Generates a private key and a certificate signing request. Returns the key as PEM and the
/// request as DER.
pub fn new_csr() -> Result<(Zeroizing<String>, Vec<u8>), CaError> {
    let key = KeyPair::generate().map_err(|e| CaError::malformed("node key", e))?;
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

    /// Loads the identity from `dir`, or returns `None` if it does not exist. Returns
    /// [`CaError::Locked`] if the key is locked.
    pub fn load(dir: &Path) -> Result<Option<Self>, CaError> {
        match Self::load_locked(dir, &[])? {
            Some(StoredIdentity::Unlocked(identity)) => Ok(Some(*identity)),
            Some(StoredIdentity::Locked(_)) => Err(CaError::Locked),
            None => Ok(None),
        }
    }

    /// Loads the identity from `dir`, trying each of `keys` to unwrap a locked key.
    pub fn load_locked(dir: &Path, keys: &[WrapKey]) -> Result<Option<StoredIdentity>, CaError> {
        Self::read_from(dir, keys).map_err(|error| match error {
            CaError::Malformed { .. } => {
                let source = io::Error::new(io::ErrorKind::InvalidData, error);
                CaError::File { path: dir.join(NODE_FILE), source }
            }
            other => other,
        })
    }

    fn read_from(dir: &Path, keys: &[WrapKey]) -> Result<Option<StoredIdentity>, CaError> {
        let node_path = dir.join(NODE_FILE);
        let node_pem = match fs::read_to_string(&node_path) {
            Ok(text) => Zeroizing::new(text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(file_error(&node_path, error)),
        };
        let Some((stored_key, certificate)) = node_pem.split_once(CERTIFICATE_START) else {
            return Err(CaError::malformed("node identity", "expected a key and a certificate"));
        };
        let certificate_pem = format!("{CERTIFICATE_START}{certificate}");

        let root_path = dir.join(ROOT_FILE);
        let root_pem = fs::read_to_string(&root_path).map_err(|e| file_error(&root_path, e))?;

        let received_at = fs::metadata(&node_path)
            .and_then(|metadata| metadata.modified())
            .map_err(|e| file_error(&node_path, e))?;

        let Some(key_pem) = unlock_key(stored_key, keys)? else {
            let subject = CertificateSubject::from_pem(&certificate_pem)?;
            return Ok(Some(StoredIdentity::Locked(subject)));
        };
        let identity = Self::new(certificate_pem, key_pem, root_pem)?.with_received_at(received_at);
        Ok(Some(StoredIdentity::Unlocked(Box::new(identity))))
    }

    /// Saves only the trusted root CAs. The certificate file is not touched, because its
    /// modification time records when the certificate was received.
    pub fn save_roots(&self, dir: &Path) -> Result<(), CaError> {
        write_file(&dir.join(ROOT_FILE), 0o644, &self.root_pem)
    }

    /// Saves the identity to `dir`. The root CA file is written first, because the identity exists
    /// only once the node file does.
    pub fn save(&self, dir: &Path) -> Result<(), CaError> {
        self.save_locked(dir, None)
    }

    /// Like [`Self::save`], but wraps the private key with `key` if specified.
    pub fn save_locked(&self, dir: &Path, key: Option<&WrapKey>) -> Result<(), CaError> {
        fs::create_dir_all(dir).map_err(|e| file_error(dir, e))?;

        let stored_key = match key {
            Some(key) => {
                let wrapped = key.wrap(KEY_WRAP_CONTEXT, self.key_pem.as_bytes())?;
                Zeroizing::new(encode_locked_key(&wrapped))
            }
            None => self.key_pem.clone(),
        };
        let node_pem = Zeroizing::new(format!("{}{}", *stored_key, self.certificate_pem));

        self.save_roots(dir)?;
        write_file(&dir.join(NODE_FILE), 0o600, &node_pem)
    }
}

/// An identity loaded from disk.
#[derive(Debug)]
pub enum StoredIdentity {
    /// The private key is available.
    Unlocked(Box<Identity>),
    /// The private key is wrapped and none of the supplied keys can unwrap it.
    Locked(CertificateSubject),
}

/// Subject of a node certificate, readable without the private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateSubject {
    /// Node ID, from the common name.
    pub node_id: String,
    /// Node role, from the organizational unit.
    pub role: NodeRole,
    /// Cluster ID, from the organization.
    pub cluster_id: String,
}

impl CertificateSubject {
    fn from_pem(certificate_pem: &str) -> Result<Self, CaError> {
        let chain = parse_chain(certificate_pem)?;
        let leaf = chain
            .first()
            .ok_or_else(|| CaError::malformed(CERTIFICATE_CONTEXT, "no certificate found"))?;
        let Subject { node_id, role, cluster_id, .. } = Subject::from_der(leaf)?;
        Ok(Self { node_id, role, cluster_id })
    }
}

fn write_file(path: &Path, mode: u32, text: &str) -> Result<(), CaError> {
    swarm_disk::write_atomic(path, mode, text.as_bytes()).map_err(|e| file_error(path, e))?;
    Ok(())
}

fn file_error(path: &Path, source: io::Error) -> CaError {
    CaError::File { path: path.to_owned(), source }
}

/// Converts a time in a certificate. Times before the Unix epoch become the epoch.
pub(crate) fn from_unix_secs(seconds: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0))
}

/// Encodes a wrapped key as a PEM-like block that replaces the plaintext key.
fn encode_locked_key(wrapped: &[u8]) -> String {
    format!("{LOCKED_START}\n{}\n{LOCKED_END}\n", STANDARD_NO_PAD.encode(wrapped))
}

/// Returns the private key in `stored_key` as PEM, or `None` if it is wrapped and none of `keys`
/// can unwrap it.
fn unlock_key(stored_key: &str, keys: &[WrapKey]) -> Result<Option<Zeroizing<String>>, CaError> {
    let Some((_, block)) = stored_key.split_once(LOCKED_START) else {
        return Ok(Some(Zeroizing::new(stored_key.to_owned())));
    };
    let body = block.split_once(LOCKED_END).map_or(block, |(body, _)| body);
    let wrapped = STANDARD_NO_PAD
        .decode(body.trim())
        .map_err(|e| CaError::malformed("locked node key", e))?;

    for key in keys {
        if let Ok(plaintext) = key.unwrap_secret(KEY_WRAP_CONTEXT, &wrapped) {
            let key_pem = String::from_utf8(plaintext.to_vec())
                .map_err(|e| CaError::malformed("node key", e))?;
            return Ok(Some(Zeroizing::new(key_pem)));
        }
    }
    Ok(None)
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
