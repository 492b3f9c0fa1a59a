//! Generation and decoding of the keys for image signatures. `cosign_keys` implements it.

use futures::future::BoxFuture;
use swarm_rpc::KeyFile;

/// A key in the form in which it is stored.
#[derive(Clone)]
pub struct KeyMaterial {
    /// See [`swarm_api::TrustKey::public_key_pem`].
    pub public_key_pem: String,
    /// See [`swarm_api::TrustKey::fingerprint`].
    pub fingerprint: String,
    /// Unencrypted private key.
    pub private_key_pem: Option<String>,
}

/// The error of an implementation of [`KeyCodec`]. Its message is shown to the user.
pub type KeyCodecError = Box<dyn std::error::Error + Send + Sync>;

/// Source of keys.
pub trait KeyCodec: Send + Sync {
    /// Generates a key pair.
    fn generate(&self) -> BoxFuture<'_, Result<KeyMaterial, KeyCodecError>>;

    /// Decodes a public or private key.
    fn decode(&self, file: KeyFile) -> BoxFuture<'_, Result<KeyMaterial, KeyCodecError>>;

    /// Validates a Sigstore `trusted_root.json`, which contains the keys for keyless signatures.
    fn validate_trusted_root(&self, json: &[u8]) -> Result<(), KeyCodecError>;
}
