//! Image signatures in the formats of cosign 2 and 3, and the keys that create them.
//!
//! [`sign`] stores a signature in the registry of an image. [`verify`] finds the signers of an
//! image; whether they satisfy a rule is decided in `swarm_api::image::trust`.
#![forbid(unsafe_code)]

mod download;
mod error;
mod format;
mod key;
mod keyless;
mod sign;
mod subject;
#[cfg(test)]
mod tests;
mod verifier;
mod verify;

pub use self::error::{KeyError, Rejection, Result, SignatureError};
pub use self::format::SignatureLayer;
pub use self::key::{Key, MAX_KEY_SIZE, PublicKey, SigningKey, is_encrypted};
pub use self::keyless::validate_trusted_root;
pub use self::sign::{ImageSignature, Signer, sign};
pub use self::subject::Subject;
pub use self::verifier::Verifier;
pub use self::verify::{try_verify, verify};
