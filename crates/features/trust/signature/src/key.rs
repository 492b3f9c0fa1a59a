//! Keys in the PEM formats of cosign and OpenSSL.

mod encrypted;
mod private;
mod public;

use pem::Pem;
use zeroize::Zeroizing;

pub use self::private::SigningKey;
pub use self::public::PublicKey;
use crate::error::KeyError;

/// Maximum size of a key in PEM format, in bytes.
pub const MAX_KEY_SIZE: usize = 32 << 10;

const PUBLIC_LABEL: &str = "PUBLIC KEY";
/// Labels of PKCS #8, SEC 1 and PKCS #1 keys.
const PRIVATE_LABELS: [&str; 3] = ["PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY"];
/// Labels of the keys of current and of earlier cosign releases.
const ENCRYPTED_LABELS: [&str; 2] =
    ["ENCRYPTED SIGSTORE PRIVATE KEY", "ENCRYPTED COSIGN PRIVATE KEY"];

/// Content of a key file.
#[derive(Debug)]
pub enum Key {
    Private(SigningKey),
    Public(PublicKey),
}

impl Key {
    /// Parses a public or private key. `password` is used only if the key [`is_encrypted`].
    /// Decryption takes up to a second of CPU time and 128 MiB of memory, so it must not run on the
    /// async runtime.
    pub fn from_pem(text: &str, password: &[u8]) -> Result<Self, KeyError> {
        let block = first_key(text)?;
        let label = block.tag().to_owned();
        let content = Zeroizing::new(block.into_contents());

        if label == PUBLIC_LABEL {
            PublicKey::from_der(&content).map(Self::Public)
        } else if PRIVATE_LABELS.contains(&label.as_str()) {
            SigningKey::from_pkcs8(&content).map(Self::Private)
        } else if ENCRYPTED_LABELS.contains(&label.as_str()) {
            SigningKey::from_pkcs8(&encrypted::decrypt(&content, password)?).map(Self::Private)
        } else {
            Err(KeyError::UnsupportedBlock(label))
        }
    }

    /// Returns the key itself, or the public part of a private key.
    pub fn public_key(&self) -> &PublicKey {
        match self {
            Self::Private(key) => key.public_key(),
            Self::Public(key) => key,
        }
    }
}

/// Returns whether `text` is a private key in cosign's format, which requires a password. The
/// password may be empty.
pub fn is_encrypted(text: &str) -> bool {
    first_key(text).is_ok_and(|block| ENCRYPTED_LABELS.contains(&block.tag()))
}

/// Returns the first PEM block, except for the curve parameters that `openssl ecparam` writes
/// before a key.
fn first_key(text: &str) -> Result<Pem, KeyError> {
    if text.len() > MAX_KEY_SIZE {
        return Err(KeyError::TooLarge);
    }
    let blocks = pem::parse_many(text).map_err(|_| KeyError::NotPem)?;
    blocks.into_iter().find(|block| block.tag() != "EC PARAMETERS").ok_or(KeyError::NotPem)
}
