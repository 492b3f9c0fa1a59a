//! The signed manifest of a release, and the keys that an installation trusts to sign one.
//!
//! A release is a directory with packages, [`MANIFEST_FILE`] and [`SIGNATURE_FILE`]. The manifest
//! lists the checksum of each file, so one signature covers the whole release. A [`Manifest`] is
//! parsed only after its signature has been verified.
//!
//! `cargo xtask release` writes this format, and `deploy/release/install.sh` verifies it with
//! `openssl`. All I/O is blocking. See `docs/releasing.md`.
#![forbid(unsafe_code)]

mod error;
mod keys;
mod manifest;
pub mod testing;

pub use error::ReleaseError;
pub use keys::{INSTALLED_KEYS_PATH, OPERATOR_KEYS_PATH, TrustedKeys};
pub use manifest::{
    Artifact, Format, MANIFEST_FILE, MAX_MANIFEST_SIZE, Manifest, SIGNATURE_FILE, SignedManifest,
    checksum,
};
pub use semver::Version;
