//! Encryption with a replica's data key, for a manager's files outside the store.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::Replica;
use crate::disk::keys::DataKeys;
use crate::disk::seal::Sealer;

/// Re-encrypts a file with [`Cipher::seal`]. An error fails the rotation, which keeps the old
/// keys until it is retried.
pub type ResealHook = Arc<dyn Fn() -> BoxFuture<'static, io::Result<()>> + Send + Sync>;

/// Encrypts and decrypts records. It follows the rotations of the key.
#[derive(Clone)]
pub struct Cipher(Arc<Sealer>);

impl Cipher {
    /// Creates a cipher that belongs to no replica.
    pub fn new(keys: &DataKeys) -> io::Result<Self> {
        Ok(Self(Arc::new(Sealer::new(keys)?)))
    }

    /// Encrypts a record. `context` identifies it, and must be the same for [`Self::unseal`].
    pub fn seal(&self, context: &[u8], plaintext: &[u8]) -> io::Result<Vec<u8>> {
        self.0.seal(context, plaintext)
    }

    /// Decrypts a record. Fails if it is damaged, or if its key was removed.
    pub fn unseal(&self, context: &[u8], record: &[u8]) -> io::Result<Vec<u8>> {
        let result = self.0.unseal(context, record);
        result.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

impl Replica {
    /// Returns the cipher of this replica's data key.
    pub fn cipher(&self) -> Cipher {
        Cipher(Arc::clone(&self.0.sealer))
    }

    /// Runs `hook` during each rotation of the data key, before the old keys are removed.
    pub fn on_reseal(&self, hook: ResealHook) {
        self.0.reseal_hooks.lock().push(hook);
    }
}
