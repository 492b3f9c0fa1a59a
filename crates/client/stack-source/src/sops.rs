//! Messages of the subcommands that generate age keys and decrypt SOPS files. They contain secrets,
//! so none implements `Debug`.

use serde::{Deserialize, Serialize};

/// Subcommand that responds with a [`KeyPair`].
pub const KEY_SUBCOMMAND: &str = "age-key";
/// Subcommand that serves a [`DecryptRequest`].
pub const DECRYPT_SUBCOMMAND: &str = "decrypt";

/// A new age key.
#[derive(Serialize, Deserialize)]
pub struct KeyPair {
    pub recipient: String,
    pub private_key: String,
}

/// Files to decrypt, and the keys that may decrypt them.
#[derive(Serialize, Deserialize)]
pub struct DecryptRequest {
    pub private_keys: Vec<String>,
    pub files: Vec<EncryptedFile>,
}

/// A SOPS file.
#[derive(Serialize, Deserialize)]
pub struct EncryptedFile {
    pub name: String,
    pub text: String,
    /// Path of the value to return. If empty, the whole file is returned.
    pub extract: String,
}

/// The plaintext of each file, or the first error.
pub type DecryptResponse = Result<Vec<Vec<u8>>, FileError>;

/// A file that cannot be decrypted.
#[derive(Serialize, Deserialize)]
pub struct FileError {
    /// Position of the file in the request.
    pub index: usize,
    pub line: usize,
    pub message: String,
}
