//! Persistence of a node's identity. The key and certificate share one file in the state directory,
//! so a crash cannot leave a mismatched pair. The trusted root CAs are stored in a second file.

use std::fs;
use std::io;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use swarm_api::NodeRole;
use zeroize::Zeroizing;

use super::{CERTIFICATE_CONTEXT, Identity};
use crate::caller::Subject;
use crate::trust::parse_chain;
use crate::{CaError, WrapKey};

pub(super) const NODE_FILE: &str = "swarm-node.pem";
const ROOT_FILE: &str = "swarm-root-ca.crt";
const CERTIFICATE_START: &str = "-----BEGIN CERTIFICATE-----";
const LOCKED_START: &str = "-----BEGIN SWARM LOCKED KEY-----";
const LOCKED_END: &str = "-----END SWARM LOCKED KEY-----";
/// Associated data used when wrapping the node key.
const KEY_WRAP_CONTEXT: &str = "node tls key";

impl Identity {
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
