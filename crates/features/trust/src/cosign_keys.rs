//! Generates and decodes the keys for image signatures.

use futures::future::BoxFuture;
use swarm_rpc::KeyFile;
use swarm_signature::{Key, KeyError, PublicKey, SigningKey};
use tokio::sync::Semaphore;
use tokio::task::{JoinError, spawn_blocking};

use crate::{KeyCodec, KeyCodecError, KeyMaterial};

/// Allows one decryption at a time, because deriving a key from a password uses much memory.
static DECRYPTIONS: Semaphore = Semaphore::const_new(1);

/// Why a key file could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// Implementation of [`KeyCodec`] for the formats of cosign.
pub struct CosignKeys;

impl KeyCodec for CosignKeys {
    fn validate_trusted_root(&self, json: &[u8]) -> Result<(), KeyCodecError> {
        Ok(swarm_signature::validate_trusted_root(json)?)
    }

    fn generate(&self) -> BoxFuture<'_, Result<KeyMaterial, KeyCodecError>> {
        Box::pin(async move { Ok(private_material(&SigningKey::generate()?)) })
    }

    fn decode(&self, file: KeyFile) -> BoxFuture<'_, Result<KeyMaterial, KeyCodecError>> {
        Box::pin(async move {
            match decode(file).await? {
                Key::Private(key) => Ok(private_material(&key)),
                Key::Public(key) => Ok(public_material(&key)),
            }
        })
    }
}

/// Decodes a key file on a blocking thread.
pub async fn decode(file: KeyFile) -> Result<Key, DecodeError> {
    let permit = DECRYPTIONS.acquire().await;
    let decoding = spawn_blocking(move || {
        let _permit = permit;
        Key::from_pem(&file.pem, file.password.as_bytes())
    });
    Ok(decoding.await??)
}

fn private_material(key: &SigningKey) -> KeyMaterial {
    let private_key_pem = Some(pem::encode(&pem::Pem::new("PRIVATE KEY", key.to_pkcs8())));
    KeyMaterial { private_key_pem, ..public_material(key.public_key()) }
}

fn public_material(key: &PublicKey) -> KeyMaterial {
    KeyMaterial {
        public_key_pem: key.to_pem(),
        fingerprint: key.fingerprint(),
        private_key_pem: None,
    }
}
