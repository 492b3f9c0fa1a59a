//! Image store errors, classified by how the caller can handle them.

use std::time::Duration;
use std::{fmt, io};

use swarm_reference::ImageRefError;

use crate::excerpt;

/// Error returned by image operations. Messages are displayed to users verbatim, so they include
/// the image, the registry and any expected and actual values.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// No local image matches the name, digest or ID.
    #[error("image not found: {}", excerpt(.0))]
    NotFound(String),
    /// The image reference is malformed. `docker inspect` matches the message to move on to other
    /// object types.
    #[error("invalid reference format \"{}\": {reason}", excerpt(reference))]
    InvalidReference { reference: String, reason: String },
    /// A Dockerfile instruction that modifies the image config is invalid.
    #[error("invalid change \"{}\": {reason}", excerpt(change))]
    InvalidChange { change: String, reason: String },
    /// The platform string is malformed.
    #[error("{0}: invalid argument")]
    InvalidPlatform(String),
    /// The ID prefix matches more than one image.
    #[error("image ID \"{prefix}\" is ambiguous: matches both {first} and {second}")]
    Ambiguous { prefix: String, first: String, second: String },
    /// The digest is not `sha256:` followed by 64 hex digits.
    #[error(
        "invalid digest \"{}\": expected sha256: and 64 lowercase hexadecimal digits",
        excerpt(.0)
    )]
    InvalidDigest(String),
    /// Content does not match the expected digest.
    #[error("digest mismatch for {subject}: expected {expected}, got {actual}")]
    DigestMismatch { subject: String, expected: String, actual: String },
    /// The image cannot be recorded because a blob is missing from this node.
    #[error("image {image} is incomplete: blob {digest} is missing")]
    MissingBlob { image: String, digest: String },
    /// An archive, manifest, config or layer is malformed or inconsistent.
    #[error("invalid image: {0}")]
    Invalid(String),
    /// The image is valid but uses an unsupported feature.
    #[error("unsupported image: {0}")]
    Unsupported(String),
    /// A layer entry would escape the layer directory.
    #[error("unsafe layer entry \"{path}\": {reason}")]
    UnsafeEntry { path: String, reason: String },
    /// The content exceeds a size or count limit.
    #[error("{subject} exceeds the limit of {limit}")]
    LimitExceeded { subject: String, limit: Limit },
    /// The image cannot be removed in its current state.
    #[error("conflict: {0}")]
    Conflict(String),
    /// The trust policy does not allow the image to run.
    #[error("{0}")]
    Rejected(String),
    /// Downloading an archive to import failed.
    #[error("failed to download the archive: {}", excerpt(.0))]
    Download(String),
    /// The registry reported that the image does not exist.
    #[error("image not found: {reference}: registry {registry} has no such repository or tag")]
    NotInRegistry { registry: String, reference: String },
    /// The registry requires credentials or rejected the supplied credentials.
    #[error("not authorized to pull {reference} from registry {registry}: {}", excerpt(reason))]
    Unauthorized { registry: String, reference: String, reason: String },
    /// The request targets the cluster registry without credentials.
    #[error(
        "not authorized to pull {reference}: only managers have credentials for the cluster \
         registry {registry}"
    )]
    ManagersOnly { registry: String, reference: String },
    /// The registry rejected the credentials or could not verify them.
    #[error("failed to log in to registry {registry}: {reason}")]
    Login { registry: String, reason: String },
    /// The registry's certificate is not trusted. `reason` includes a remediation hint.
    #[error("failed to pull {reference}: {reason}")]
    Untrusted { reference: String, reason: String },
    /// Connecting to the registry failed.
    #[error("failed to pull {reference}: registry {registry} is unreachable: {}", excerpt(reason))]
    Unreachable { registry: String, reference: String, reason: String },
    /// The registry stopped responding.
    #[error("failed to pull {reference}: request to registry {registry} timed out")]
    Timeout { registry: String, reference: String },
    /// The registry is overloaded or is rate limiting requests. `retry_after` is the delay
    /// requested by the registry.
    #[error("failed to pull {reference}: registry {registry} is busy: {}", excerpt(reason))]
    Busy { registry: String, reference: String, reason: String, retry_after: Option<Duration> },
    /// The connection broke before the response was complete.
    #[error(
        "failed to pull {reference}: connection to registry {registry} was interrupted: {}",
        excerpt(reason)
    )]
    Disconnected { registry: String, reference: String, reason: String },
    /// The registry returned another error or an invalid response.
    #[error("failed to pull {reference}: error from registry {registry}: {}", excerpt(reason))]
    Registry { registry: String, reference: String, reason: String },
    /// Pushing the image failed.
    #[error("failed to push {reference} to registry {registry}: {reason}")]
    Push { registry: String, reference: String, reason: String },
    /// The index contains no image for the requested platform.
    #[error("{reference} has no image for platform {requested}; available platforms: {available}")]
    NoMatchingPlatform { reference: String, requested: String, available: String },
    /// The node does not have enough disk space for images.
    #[error(transparent)]
    InsufficientSpace(#[from] swarm_disk::InsufficientSpace),
    /// A filesystem operation or system call failed.
    #[error("failed to {operation}: {}", swarm_disk::ErrorDisplay(source))]
    Io { operation: String, source: io::Error },
    /// The runtime is shutting down, or a blocking task panicked.
    #[error("image operation was interrupted")]
    Interrupted,
}

impl ImageError {
    /// Returns whether a pull that fails with this error removes its downloads, because they are
    /// invalid or cannot be stored. After a failure of the registry, the next pull resumes them.
    pub(crate) fn discards_downloads(&self) -> bool {
        matches!(
            self,
            Self::InvalidDigest(_)
                | Self::DigestMismatch { .. }
                | Self::Invalid(_)
                | Self::Unsupported(_)
                | Self::UnsafeEntry { .. }
                | Self::LimitExceeded { .. }
                | Self::NoMatchingPlatform { .. }
                | Self::InsufficientSpace(_)
                | Self::Io { .. }
        )
    }

    /// Returns whether the registry is temporarily unable to answer.
    pub fn is_outage(&self) -> bool {
        self.is_transient() || matches!(self, Self::Timeout { .. } | Self::Unreachable { .. })
    }

    /// Returns whether the registry was reached, and a prompt retry may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Busy { .. } | Self::Disconnected { .. })
    }
}

/// The limit that an [`ImageError::LimitExceeded`] reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// A size or a length.
    Bytes(u64),
    /// A number of the items that the error's subject names.
    Count(u64),
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "{bytes} bytes"),
            Self::Count(count) => write!(f, "{count}"),
        }
    }
}

impl From<ImageRefError> for ImageError {
    fn from(ImageRefError { reference, reason }: ImageRefError) -> Self {
        Self::InvalidReference { reference, reason: reason.to_owned() }
    }
}

impl From<tokio::task::JoinError> for ImageError {
    fn from(_: tokio::task::JoinError) -> Self {
        Self::Interrupted
    }
}

/// Result type for image operations.
pub type Result<T, E = ImageError> = std::result::Result<T, E>;

/// Extension trait that attaches the failed operation to an I/O error.
pub(super) trait IoContext<T> {
    /// Wraps the error in [`ImageError::Io`]. The closure returns a verb phrase that follows
    /// "failed to".
    fn context(self, context: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: Into<io::Error>> IoContext<T> for std::result::Result<T, E> {
    fn context(self, context: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| ImageError::Io { operation: context(), source: source.into() })
    }
}
