//! Interface to the process that handles age keys and SOPS files. The files are untrusted, so the
//! daemon does not parse them.

use futures::future::BoxFuture;

/// An age key in its text encoding.
pub struct AgeKeyPair {
    /// Public key.
    pub recipient: String,
    /// Private key.
    pub private_key: String,
}

/// A SOPS file and the part of it to return.
pub struct EncryptedFile {
    /// Content of the file.
    pub text: String,
    /// File name and the value to extract.
    pub source: swarm_api::SopsSource,
}

/// Failure of a [`Sops`] operation.
#[derive(Debug, thiserror::Error)]
pub enum SopsError {
    /// A file is invalid, was modified, or is encrypted to other keys.
    #[error("{line}: {message}")]
    File {
        /// Position of the file in the request.
        index: usize,
        /// Line number, starting at 1.
        line: usize,
        /// Description of the problem, without plaintext.
        message: String,
    },
    /// The process failed.
    #[error("{0}")]
    Process(String),
}

/// Key generation and decryption.
pub trait Sops: Send + Sync {
    /// Generates an X25519 key.
    fn generate_key(&self) -> BoxFuture<'_, Result<AgeKeyPair, SopsError>>;

    /// Returns the plaintext of each file, after verifying its MAC.
    fn decrypt(
        &self,
        private_keys: Vec<String>,
        files: Vec<EncryptedFile>,
    ) -> BoxFuture<'_, Result<Vec<Vec<u8>>, SopsError>>;
}
