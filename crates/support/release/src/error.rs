//! Reasons to reject a release.

use std::io;
use std::path::{Path, PathBuf};

/// Failure to read or verify a release.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    /// A file of the release, or a key file, is missing or unreadable.
    #[error("failed to read {}", .path.display())]
    Read { path: PathBuf, source: io::Error },
    /// No key file exists, as in an installation that was built from source.
    #[error(
        "no release key is trusted: copy the public keys of the publisher to {}",
        crate::OPERATOR_KEYS_PATH
    )]
    NoKeys,
    /// A key file is empty or contains something other than public keys.
    #[error("invalid release keys in {origin}: expected ECDSA P-256 public keys in PEM format")]
    InvalidKeys { origin: String },
    /// The manifest was modified, or signed with another key.
    #[error(
        "the signature of the release does not match any key in {origin}: download the release \
         again from its publisher"
    )]
    Signature { origin: String },
    /// The manifest is malformed, for the given reason.
    #[error("invalid release manifest: {0}")]
    InvalidManifest(String),
    /// The manifest has no entry with this name.
    #[error("{0} is not listed in the manifest of the release")]
    Unlisted(String),
    /// The size or checksum of the file with this name differs from its entry.
    #[error("{0} does not match the manifest of the release: download it again")]
    Modified(String),
}

impl ReleaseError {
    /// Returns the conversion for an error that occurs while `path` is read.
    pub(crate) fn read(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Read { path: path.to_owned(), source }
    }
}
