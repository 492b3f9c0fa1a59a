//! Errors of keys, of registry operations, and of individual signatures.

use swarm_image::{ImageError, excerpt};

/// A key cannot be read or used. Messages never contain key material.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("invalid key: expected a key in PEM format, such as cosign.pub or cosign.key")]
    NotPem,
    #[error("invalid key: size exceeds the limit of {} bytes", crate::MAX_KEY_SIZE)]
    TooLarge,
    #[error(
        "unsupported PEM block \"{}\": expected a public key, a cosign private key or an \
         unencrypted private key",
        excerpt(.0)
    )]
    UnsupportedBlock(String),
    #[error(
        "invalid or unsupported key: expected ECDSA (P-256, P-384 or P-521), Ed25519, or RSA with \
         2048 to 8192 bits"
    )]
    UnsupportedAlgorithm,
    #[error("expected a public key, got a private key")]
    NotPublic,
    #[error("expected a private key, got a public key")]
    NotPrivate,
    #[error("invalid encrypted key: {0}")]
    InvalidEncryption(&'static str),
    #[error("failed to decrypt the private key: incorrect password")]
    IncorrectPassword,
    #[error("cryptographic operation failed")]
    Failed,
}

/// Signing or verification failed as a whole.
#[derive(Debug, thiserror::Error)]
pub enum SignatureError {
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Key(#[from] KeyError),
    /// Error of a [`Signer`](crate::Signer) that is implemented outside this crate.
    #[error("{0}")]
    Signer(String),
    /// The signer's signatures are not for the image, for example because its tag has moved.
    #[error("signature is not valid for {0}")]
    WrongSubject(String),
    #[error("invalid Sigstore trusted root: {}", excerpt(.0))]
    InvalidTrustedRoot(String),
    #[error("failed to encode the signature: {0}")]
    Encode(#[from] serde_json::Error),
    #[error("requests for the signatures of {0} timed out")]
    Timeout(String),
}

/// Result type for signing and verification.
pub type Result<T, E = SignatureError> = std::result::Result<T, E>;

/// Reason why a signature does not count for an image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("malformed signature: {}", excerpt(.0))]
    Malformed(String),
    #[error("statement of type {} is an attestation, not a signature", excerpt(.0))]
    Attestation(String),
    #[error("signature is for another image: {}", excerpt(.0))]
    OtherImage(String),
    #[error("signature is for another repository: {}", excerpt(.0))]
    OtherRepository(String),
    #[error("signature does not match any trusted key")]
    UnknownKey,
    #[error("invalid keyless signature: {}", excerpt(.0))]
    Keyless(String),
}

impl Rejection {
    pub(crate) fn malformed(reason: impl ToString) -> Self {
        Self::Malformed(reason.to_string())
    }
}
