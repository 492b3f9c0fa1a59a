//! The local node identity and its persistence. The key and certificate share one file in the state directory, so a
//! crash cannot leave a mismatched pair. The trusted root CAs are stored in a second file.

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

/// Generates a private key and a certificate signing request. Returns the key as PEM and the request as DER.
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
        let to_time =
            |seconds: i64| UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0));
        let not_before = to_time(subject.not_before);
        Ok(Self {
            node_id: subject.node_id,
            role: subject.role,
            cluster_id: subject.cluster_id,
            certificate_pem,
            key_pem,
            root_pem,
            not_before,
            not_after: to_time(subject.not_after),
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

    /// Validates a renewed identity and returns it. `next` must have the same node and cluster IDs and be signed by a
    /// trusted root CA.
    pub fn validate_renewal(&self, next: Identity) -> Result<Identity, CaError> {
        if (&next.node_id, &next.cluster_id) != (&self.node_id, &self.cluster_id) {
            let message = format!(
                "issued for node {} of swarm {}, but this is node {} of swarm {}",
                next.node_id, next.cluster_id, self.node_id, self.cluster_id
            );
            return Err(CaError::malformed(CERTIFICATE_CONTEXT, message));
        }
        let untrusted = |e| CaError::malformed(CERTIFICATE_CONTEXT, e);
        next.trust_store.verify_ignoring_time(&next.certified_key.cert).map_err(untrusted)?;
        Ok(next)
    }

    /// Returns the time of issuance according to the manager's clock.
    pub fn issued_at(&self) -> SystemTime {
        self.not_before + BACKDATE
    }

    /// Returns the local time at which `fraction` of the certificate's lifetime has elapsed.
    pub fn renewal_time(&self, fraction: f64) -> SystemTime {
        let lifetime = self.not_after.duration_since(self.issued_at()).unwrap_or_default();
        // After a load, the time of receipt is the file's modification time, which moves forward if the file is copied.
        // Clamp it so that renewal is not postponed.
        self.received_at.min(self.issued_at() + MAX_SKEW) + lifetime.mul_f64(fraction)
    }

    /// Returns whether the certificate has expired at `local_time`, corrected for clock offset.
    pub fn is_expired(&self, local_time: SystemTime) -> bool {
        let offset = self.clock_offset_secs();
        let skew = Duration::from_secs(offset.unsigned_abs());
        let end = if offset < 0 { self.not_after - skew } else { self.not_after + skew };
        local_time > end
    }

    /// Returns how many seconds the local clock was ahead of the managers' clock when the certificate was received.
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

    /// Returns the digest of the trusted root CA that directly signed the certificate, or an empty string if there is none.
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

    /// Loads the identity from `dir`, or returns `None` if it does not exist. Returns [`CaError::Locked`] if the key is locked.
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
        let read = |name: &str| {
            let path = dir.join(name);
            fs::read_to_string(&path).map_err(|source| CaError::File { path, source })
        };
        let node_pem = match read(NODE_FILE).map(Zeroizing::new) {
            Err(CaError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                return Ok(None);
            }
            other => other?,
        };
        let malformed = || CaError::malformed("node identity", "expected a key and a certificate");
        let (key, certificate) = node_pem.split_once(CERTIFICATE_START).ok_or_else(malformed)?;
        let certificate = format!("{CERTIFICATE_START}{certificate}");
        let root = read(ROOT_FILE)?;
        let path = dir.join(NODE_FILE);
        let modified = fs::metadata(&path).and_then(|m| m.modified());
        let modified = modified.map_err(|source| CaError::File { path, source })?;
        let unlocked_identity = |key: Zeroizing<String>| {
            let identity = Self::new(certificate.clone(), key, root.clone())?;
            Ok(Some(StoredIdentity::Unlocked(Box::new(identity.with_received_at(modified)))))
        };
        let Some(wrapped) = decode_locked_key(key) else {
            return unlocked_identity(Zeroizing::new(key.to_owned()));
        };
        let wrapped = wrapped?;
        let opened = keys.iter().find_map(|k| k.unwrap_secret(KEY_WRAP_CONTEXT, &wrapped).ok());
        let Some(key) = opened else {
            return CertificateSubject::from_pem(&certificate)
                .map(|subject| Some(StoredIdentity::Locked(subject)));
        };
        let malformed = |e| CaError::malformed("node key", e);
        unlocked_identity(Zeroizing::new(String::from_utf8(key.to_vec()).map_err(malformed)?))
    }

    /// Saves only the trusted root CAs. The certificate file is not touched, because its modification time records when
    /// the certificate was received.
    pub fn save_roots(&self, dir: &Path) -> Result<(), CaError> {
        let path = dir.join(ROOT_FILE);
        match swarm_disk::write_atomic(&path, 0o644, self.root_pem.as_bytes()) {
            Ok(_) => Ok(()),
            Err(source) => Err(CaError::File { path, source }),
        }
    }

    /// Saves the identity to `dir`. The root CA file is written first, because the identity exists only once the node file does.
    pub fn save(&self, dir: &Path) -> Result<(), CaError> {
        self.save_locked(dir, None)
    }

    /// Like [`Self::save`], but wraps the private key with `key` if specified.
    pub fn save_locked(&self, dir: &Path, key: Option<&WrapKey>) -> Result<(), CaError> {
        let file_error = |path: &Path, source| CaError::File { path: path.to_owned(), source };
        fs::create_dir_all(dir).map_err(|e| file_error(dir, e))?;
        let key = match key {
            Some(key) => Zeroizing::new(encode_locked_key(
                &key.wrap(KEY_WRAP_CONTEXT, self.key_pem.as_bytes())?,
            )),
            None => self.key_pem.clone(),
        };
        let node_pem = Zeroizing::new(format!("{}{}", *key, self.certificate_pem));
        for (name, text, mode) in
            [(ROOT_FILE, self.root_pem.as_str(), 0o644), (NODE_FILE, node_pem.as_str(), 0o600)]
        {
            let path = dir.join(name);
            swarm_disk::write_atomic(&path, mode, text.as_bytes())
                .map_err(|e| file_error(&path, e))?;
        }
        Ok(())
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

/// Encodes a wrapped key as a PEM-like block that replaces the plaintext key.
fn encode_locked_key(wrapped: &[u8]) -> String {
    format!("{LOCKED_START}\n{}\n{LOCKED_END}\n", STANDARD_NO_PAD.encode(wrapped))
}

/// Decodes the wrapped key in `text`. Returns `None` if the key is not wrapped.
fn decode_locked_key(text: &str) -> Option<Result<Vec<u8>, CaError>> {
    let (_, rest) = text.split_once(LOCKED_START)?;
    let body = rest.split_once(LOCKED_END).map_or(rest, |(body, _)| body);
    let decoded = STANDARD_NO_PAD.decode(body.trim());
    Some(decoded.map_err(|e| CaError::malformed("locked node key", e)))
}

/// Parses a certificate chain and key for TLS. The decoded key is zeroized after use.
pub(crate) fn certified_key(certificate_pem: &str, key_pem: &str) -> Result<CertifiedKey, CaError> {
    let chain = parse_chain(certificate_pem)?;
    let der = PrivateKeyDer::from_pem_slice(key_pem.as_bytes());
    // Discard the parser error because it could contain key material.
    let der =
        der.map_err(|_| CaError::malformed("node key", "expected a PEM-encoded private key"))?;
    let der = Zeroizing::new(der);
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
