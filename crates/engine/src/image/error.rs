//! Errors of the image store, by what the caller can do about them.

use std::io;
use std::time::Duration;

use crate::excerpt::excerpt;

/// Why an operation on images failed. Users see the messages as they are, so they name the image, the registry and both sides
/// of a mismatch.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// No image of this node has this name, digest or id.
    #[error("image not found: {}", excerpt(.0))]
    NotFound(String),
    /// The text cannot be the name of an image.
    #[error("invalid image reference \"{}\": {reason}", excerpt(reference))]
    InvalidReference { reference: String, reason: String },
    /// An instruction that changes what an image's containers run.
    #[error("invalid change \"{}\": {reason}", excerpt(change))]
    InvalidChange { change: String, reason: String },
    /// The text is no platform.
    #[error("\"{}\": unknown operating system or architecture: invalid argument", excerpt(.0))]
    InvalidPlatform(String),
    /// Several ids begin with this text.
    #[error("image id \"{prefix}\" is ambiguous: it begins both {first} and {second}")]
    Ambiguous { prefix: String, first: String, second: String },
    /// The text is not `sha256:` with 64 hexadecimal digits.
    #[error(
        "invalid digest \"{}\": expected sha256: and 64 lowercase hexadecimal digits",
        excerpt(.0)
    )]
    InvalidDigest(String),
    /// Content does not have the expected digest.
    #[error("{subject} has the digest {actual}, expected {expected}")]
    DigestMismatch { subject: String, expected: String, actual: String },
    /// An image cannot be named because part of it is not on this node.
    #[error("image {image} is incomplete: blob {digest} is missing")]
    MissingBlob { image: String, digest: String },
    /// An archive, manifest, configuration or layer that is malformed or contradicts itself.
    #[error("invalid image: {0}")]
    Invalid(String),
    /// The image is valid but uses something that this engine does not support.
    #[error("unsupported image: {0}")]
    Unsupported(String),
    /// An entry of a layer would reach a file outside the layer.
    #[error("unsafe layer entry \"{path}\": {reason}")]
    UnsafeEntry { path: String, reason: String },
    /// The content is larger than this engine accepts.
    #[error("{subject} is over the limit: at most {limit} is allowed")]
    LimitExceeded { subject: String, limit: u64 },
    /// The image cannot be removed now.
    #[error("cannot remove image {image}: {reason}")]
    Conflict { image: String, reason: String },
    /// The registry answered that there is no such image.
    #[error("image not found: {reference}: registry {registry} has no such repository or tag")]
    NotInRegistry { registry: String, reference: String },
    /// The registry requires credentials, or refused those given.
    #[error("not authorized to pull {reference} from registry {registry}: {}", excerpt(reason))]
    Unauthorized { registry: String, reference: String, reason: String },
    /// The request is for the cluster registry, and has no credentials.
    #[error(
        "not authorized to pull {reference}: only managers have credentials for the cluster \
         registry {registry}"
    )]
    ManagersOnly { registry: String, reference: String },
    /// The registry refused the credentials, or could not check them.
    #[error("cannot log in to registry {registry}: {reason}")]
    Login { registry: String, reason: String },
    /// The registry has no certificate that this node trusts. The reason names the remedy.
    #[error("cannot pull {reference}: {reason}")]
    Untrusted { reference: String, reason: String },
    /// There is no connection to the registry.
    #[error("cannot pull {reference}: registry {registry} is unreachable: {}", excerpt(reason))]
    Unreachable { registry: String, reference: String, reason: String },
    /// The registry stopped answering.
    #[error("cannot pull {reference}: registry {registry} did not answer in time")]
    Timeout { registry: String, reference: String },
    /// The registry is overloaded or allows no more requests for now. `wait` is how long it says to stay away.
    #[error("cannot pull {reference}: registry {registry} has no time now: {}", excerpt(reason))]
    Busy { registry: String, reference: String, reason: String, retry_after: Option<Duration> },
    /// The registry answered with another error, or with something invalid.
    #[error("cannot pull {reference}: registry {registry} failed: {}", excerpt(reason))]
    Registry { registry: String, reference: String, reason: String },
    /// The registry does not take the image.
    #[error("cannot push {reference} to registry {registry}: {reason}")]
    Push { registry: String, reference: String, reason: String },
    /// The index has no image for the wanted platform.
    #[error("{reference} has no image for platform {requested}; it has {available}")]
    NoMatchingPlatform { reference: String, requested: String, available: String },
    /// The node's disk has no room for images.
    #[error(transparent)]
    InsufficientSpace(#[from] swarm_disk::InsufficientSpace),
    /// The disk or the kernel failed.
    #[error("cannot {operation}: {}", swarm_disk::ErrorDisplay(source))]
    Io { operation: String, source: io::Error },
    /// The runtime is shutting down.
    #[error("the image operation was interrupted")]
    Interrupted,
}

/// The result of an image operation.
pub type Result<T, E = ImageError> = std::result::Result<T, E>;

/// Adds to an I/O error what was being done.
pub(super) trait IoContext<T> {
    /// `doing` completes the sentence "cannot …".
    fn context(self, context: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: Into<io::Error>> IoContext<T> for std::result::Result<T, E> {
    fn context(self, context: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| ImageError::Io { operation: context(), source: source.into() })
    }
}
