//! Generates and decodes the keys for image signatures.

use futures::future::BoxFuture;
use swarm_api::sanitize::error_message;
use swarm_rpc::KeyFile;
use swarm_signature::{Key, PublicKey, SigningKey};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::{KeyCodec, KeyMaterial};

/// Allows one decryption at a time, because deriving a key from a password uses much memory.
static DECRYPTIONS: Semaphore = Semaphore::const_new(1);

/// Implementation of [`KeyCodec`] for the formats of cosign.
pub struct CosignKeys;

impl KeyCodec for CosignKeys {
    fn validate_trusted_root(&self, json: &[u8]) -> Result<(), String> {
        swarm_signature::validate_trusted_root(json).map_err(|error| error_message(&error))
    }

    fn generate(&self) -> BoxFuture<'_, Result<KeyMaterial, String>> {
        Box::pin(async move {
            Ok(private_material(&SigningKey::generate().map_err(|error| error_message(&error))?))
        })
    }

    fn decode(&self, file: KeyFile) -> BoxFuture<'_, Result<KeyMaterial, String>> {
        Box::pin(async move {
            match decode(file).await? {
                Key::Private(key) => Ok(private_material(&key)),
                Key::Public(key) => Ok(public_material(&key)),
            }
        })
    }
}

/// Decodes a key file on a blocking thread.
pub async fn decode(file: KeyFile) -> Result<Key, String> {
    let permit = DECRYPTIONS.acquire().await;
    let decoding = spawn_blocking(move || {
        let _permit = permit;
        Key::from_pem(&file.pem, file.password.as_bytes())
    });
    decoding.await.map_err(|error| error.to_string())?.map_err(|error| error_message(&error))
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
