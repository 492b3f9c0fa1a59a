//! Key wrapping for manager secrets at rest, and the keys held by administrators: `SWMKEY-1-…`
//! unlocks managers and `SWMSNAP-1-…` decrypts snapshots.
//!
//! This module provides only the cryptography; the caller decides when to lock a node. A wrapped
//! secret is a 32-byte salt followed by the AES-256-GCM ciphertext and tag, encrypted with a key
//! derived from the wrapping key and the salt.

use std::fmt::{Debug, Display, Formatter};
use std::str::FromStr;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::{hkdf, rand};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::CaError;

const KEY_LEN: usize = 32;
const SALT_LEN: usize = 32;

/// Error returned for a malformed key string.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid key: expected {prefix} followed by 43 characters")]
pub struct ParseKeyError {
    prefix: &'static str,
}

fn random_bytes() -> Result<[u8; KEY_LEN], CaError> {
    let mut key = [0; KEY_LEN];
    rand::fill(&mut key).map_err(|_| {
        CaError::malformed("key", "failed to read from the system random number generator")
    })?;
    Ok(key)
}

macro_rules! text_key {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone)]
        pub struct $name(Zeroizing<[u8; KEY_LEN]>);

        impl $name {
            /// Generates a random key.
            pub fn generate() -> Result<Self, CaError> {
                random_bytes().map(Self::new)
            }

            /// Creates a key from raw bytes.
            pub fn new(bytes: [u8; KEY_LEN]) -> Self {
                Self(Zeroizing::new(bytes))
            }

            /// Creates a key from a slice. Returns `None` if the length is wrong.
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(Self::new)
            }

            /// Returns the raw key bytes.
            pub fn bytes(&self) -> &[u8; KEY_LEN] {
                &self.0
            }
        }

        impl PartialEq for $name {
            fn eq(&self, other: &Self) -> bool {
                self.0.as_slice().ct_eq(other.0.as_slice()).into()
            }
        }

        impl FromStr for $name {
            type Err = ParseKeyError;

            fn from_str(text: &str) -> Result<Self, ParseKeyError> {
                let invalid = || ParseKeyError { prefix: $prefix };
                let rest = text.trim().strip_prefix($prefix).ok_or_else(invalid)?;
                let bytes = Zeroizing::new(STANDARD_NO_PAD.decode(rest).map_err(|_| invalid())?);
                Self::from_slice(&bytes).ok_or_else(invalid)
            }
        }

        impl Display for $name {
            fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
                write!(f, "{}{}", $prefix, STANDARD_NO_PAD.encode(self.0.as_slice()))
            }
        }

        impl Debug for $name {
            fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    };
}

text_key! {
    /// Key that unlocks the managers of a cluster with autolock enabled. `Display` prints the key;
    /// `Debug` redacts it.
    UnlockKey, "SWMKEY-1-"
}

text_key! {
    /// Key that decrypts cluster snapshots. `Display` prints the key; `Debug` redacts it.
    RecoveryKey, "SWMSNAP-1-"
}

/// Error returned when a secret cannot be unwrapped because the key is wrong or the data is
/// corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("decryption failed with this key")]
pub struct WrongKey;

/// A key-encryption key.
#[derive(Clone)]
pub struct WrapKey(Zeroizing<[u8; KEY_LEN]>);

impl Debug for WrapKey {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WrapKey").finish_non_exhaustive()
    }
}

impl From<&UnlockKey> for WrapKey {
    fn from(key: &UnlockKey) -> Self {
        Self(key.0.clone())
    }
}

impl WrapKey {
    /// Generates a random key.
    pub fn generate() -> Result<Self, CaError> {
        Ok(Self(Zeroizing::new(random_bytes()?)))
    }

    /// Creates a key from a slice. Returns `None` if the length is wrong.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(|key| Self(Zeroizing::new(key)))
    }

    /// Returns the raw key bytes.
    pub fn bytes(&self) -> &[u8] {
        self.0.as_slice()
    }

    /// Encrypts `plaintext`. `context` identifies the kind of secret and must match when
    /// decrypting.
    pub fn wrap(&self, context: &str, plaintext: &[u8]) -> Result<Vec<u8>, CaError> {
        let salt = random_bytes()?;
        let key = self.derive_key(&salt).map_err(|_| encryption_failed())?;

        let mut body = plaintext.to_vec();
        key.seal_in_place_append_tag(nonce(), Aad::from(context.as_bytes()), &mut body)
            .map_err(|_| encryption_failed())?;
        Ok([&salt[..], &body].concat())
    }

    /// Decrypts a secret produced by [`Self::wrap`].
    pub fn unwrap_secret(
        &self,
        context: &str,
        wrapped: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, WrongKey> {
        let (salt, body) = wrapped.split_first_chunk::<SALT_LEN>().ok_or(WrongKey)?;
        let key = self.derive_key(salt)?;

        // Decryption leaves the plaintext at the start of the buffer, followed by the tag.
        let mut body = Zeroizing::new(body.to_vec());
        let plaintext_len = key
            .open_in_place(nonce(), Aad::from(context.as_bytes()), &mut body)
            .map_err(|_| WrongKey)?
            .len();
        body.truncate(plaintext_len);
        Ok(body)
    }

    fn derive_key(&self, salt: &[u8; SALT_LEN]) -> Result<LessSafeKey, WrongKey> {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(self.0.as_slice());
        let okm = secret.expand(&[b"swarm wrapped secret"], &AES_256_GCM).map_err(|_| WrongKey)?;
        Ok(LessSafeKey::new(UnboundKey::from(okm)))
    }
}

fn encryption_failed() -> CaError {
    CaError::malformed("secret", "encryption failed")
}

/// Returns a constant nonce. This is safe because each salt derives a different key, which is used
/// only once.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_round_trips_and_debug_is_redacted() {
        let key = UnlockKey::generate().unwrap();
        let text = key.to_string();
        assert!(text.starts_with("SWMKEY-1-") && text.len() == 9 + 43, "{text}");
        assert_eq!(text.parse::<UnlockKey>().unwrap(), key);
        assert!(!format!("{key:?}").contains(&text[9..]));
        let recovery = RecoveryKey::generate().unwrap().to_string();
        assert!(recovery.parse::<UnlockKey>().is_err() && recovery.parse::<RecoveryKey>().is_ok());
        for invalid in ["", "SWMKEY-1-", "SWMKEY-1-AAAA", &text[..50], &format!("{text}A")] {
            assert!(invalid.parse::<UnlockKey>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn unwrap_requires_key_context_and_intact_data() {
        let key = WrapKey::generate().unwrap();
        let wrapped = key.wrap("data key", b"hunter2").unwrap();
        assert!(!wrapped.windows(7).any(|w| w == b"hunter2"));
        assert_eq!(&**key.unwrap_secret("data key", &wrapped).unwrap(), b"hunter2");
        assert!(key.unwrap_secret("tls key", &wrapped).is_err());
        assert!(WrapKey::generate().unwrap().unwrap_secret("data key", &wrapped).is_err());
        for position in 0..wrapped.len() {
            let mut corrupt = wrapped.clone();
            corrupt[position] ^= 1;
            assert!(key.unwrap_secret("data key", &corrupt).is_err(), "{position}");
        }
    }
}
