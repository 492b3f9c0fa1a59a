//! X25519 age keys.

use std::str::FromStr;

use age::secrecy::ExposeSecret;
use age::x25519::Identity;

/// A private age key.
pub struct Key {
    identity: Identity,
    recipient: String,
}

/// Error for text that is not a private age key.
#[derive(Debug, thiserror::Error)]
#[error("invalid age key")]
pub struct InvalidKey;

impl Key {
    /// Generates a random key.
    #[expect(deprecated, reason = "users encrypt with their own SOPS, which may know only X25519")]
    pub fn generate() -> Self {
        Self::new(Identity::generate())
    }

    fn new(identity: Identity) -> Self {
        Self { recipient: identity.to_public().to_string(), identity }
    }

    /// Returns the public key, `age1...`.
    pub fn recipient(&self) -> &str {
        &self.recipient
    }

    /// Returns the private key, `AGE-SECRET-KEY-1...`.
    pub fn expose(&self) -> String {
        self.identity.to_string().expose_secret().to_owned()
    }

    /// Decrypts an armored age file.
    pub(crate) fn decrypt(&self, armored: &str) -> Option<Vec<u8>> {
        age::decrypt(&self.identity, armored.as_bytes()).ok()
    }
}

impl FromStr for Key {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        text.parse().map(Self::new).map_err(|_| InvalidKey)
    }
}
