//! The manifest of a release:
//!
//! ```json
//! {
//! "version":"0.2.1",
//! "oldest_compatible_version":"0.1.0",
//! "files":[
//! {"name":"swarmd_0.2.1_amd64.deb","architecture":"x86_64","format":"deb","size":3,"sha256":"…"}
//! ]
//! }
//! ```
//!
//! An installed version reads the manifests of later versions, so unknown fields and formats are
//! accepted.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use semver::Version;
use serde::{Deserialize, Deserializer, Serialize};

use crate::error::ReleaseError;
use crate::keys::TrustedKeys;

/// Name of the manifest in a release directory.
pub const MANIFEST_FILE: &str = "manifest.json";
/// Name of the detached signature: the output of `openssl dgst -sha256 -sign`.
pub const SIGNATURE_FILE: &str = "manifest.json.sig";
/// Limit in bytes for each of these files. An entry takes about 200 bytes.
pub const MAX_MANIFEST_SIZE: usize = 64 << 10;
const READ_BUFFER_SIZE: usize = 1 << 20;

/// A manifest that has not been verified, in the form in which it is stored and transmitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedManifest {
    /// Content of [`MANIFEST_FILE`].
    pub json: Vec<u8>,
    /// Content of [`SIGNATURE_FILE`].
    pub signature: Vec<u8>,
}

/// The contents of a release.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Manifest {
    #[serde(deserialize_with = "deserialize_version")]
    pub version: Version,
    /// The oldest version that can be upgraded to this one, and run in a cluster with it.
    #[serde(deserialize_with = "deserialize_version")]
    pub oldest_compatible_version: Version,
    pub files: Vec<Artifact>,
}

/// A file of a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Artifact {
    /// A file name without a directory, which is safe to join to a path.
    pub name: String,
    /// The output of `uname -m`, or `None` if the file is for all architectures.
    pub architecture: Option<String>,
    pub format: Format,
    /// Length in bytes.
    pub size: u64,
    /// Lowercase hexadecimal checksum.
    pub sha256: String,
}

/// The type of an [`Artifact`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// The Debian package of the daemon.
    Deb,
    /// The RPM package of the daemon.
    Rpm,
    /// The archive of the daemon, for any distribution.
    Tar,
    /// A file that a node does not install, such as a client, debug symbols or the SBOM.
    #[serde(other)]
    Other,
}

impl SignedManifest {
    /// Reads the manifest and its signature from a release directory.
    pub fn read(dir: &Path) -> Result<Self, ReleaseError> {
        let json = read_limited(&dir.join(MANIFEST_FILE))?;
        let signature = read_limited(&dir.join(SIGNATURE_FILE))?;
        Ok(Self { json, signature })
    }

    /// Returns the manifest if one of the `keys` signed it.
    pub fn verify(&self, keys: &TrustedKeys) -> Result<Manifest, ReleaseError> {
        keys.verify(&self.json, &self.signature)?;
        self.parse_unverified()
    }

    /// Returns the manifest without checking the signature, for a client that only selects the
    /// files to send. The host that installs a file must call [`Self::verify`].
    pub fn parse_unverified(&self) -> Result<Manifest, ReleaseError> {
        let manifest: Manifest = serde_json::from_slice(&self.json)
            .map_err(|error| ReleaseError::InvalidManifest(error.to_string()))?;

        if let Some(file) = manifest.files.iter().find(|file| !is_file_name(&file.name)) {
            let reason = format!("{:?} is not a file name", file.name);
            return Err(ReleaseError::InvalidManifest(reason));
        }
        Ok(manifest)
    }
}

impl Manifest {
    /// Returns the package for a host. `architecture` is spelled as [`std::env::consts::ARCH`].
    pub fn package(&self, architecture: &str, format: Format) -> Option<&Artifact> {
        self.files.iter().find(|file| {
            file.format == format && file.architecture.as_deref() == Some(architecture)
        })
    }

    /// Returns the entry of the file `name`.
    pub fn file(&self, name: &str) -> Result<&Artifact, ReleaseError> {
        let file = self.files.iter().find(|file| file.name == name);
        file.ok_or_else(|| ReleaseError::Unlisted(name.to_owned()))
    }
}

impl Artifact {
    /// Fails unless the file at `path` has the listed size and checksum. The result holds only as
    /// long as no other user can write to the file.
    pub fn verify_file(&self, path: &Path) -> Result<(), ReleaseError> {
        let file = File::open(path).map_err(ReleaseError::read(path))?;
        // One more byte suffices to detect a file that is too long.
        let content = file.take(self.size.saturating_add(1));
        let (size, sha256) = checksum(content).map_err(ReleaseError::read(path))?;
        self.verify_checksum(size, &sha256)
    }

    /// Fails unless the result of [`checksum`] is the listed one.
    pub fn verify_checksum(&self, size: u64, sha256: &str) -> Result<(), ReleaseError> {
        if size != self.size || sha256 != self.sha256 {
            return Err(ReleaseError::Modified(self.name.clone()));
        }
        Ok(())
    }
}

/// Returns the length of `content` and its hexadecimal SHA-256 checksum.
pub fn checksum(mut content: impl Read) -> io::Result<(u64, String)> {
    let mut context = Context::new(&SHA256);
    let mut buffer = vec![0; READ_BUFFER_SIZE];
    let mut size = 0;

    loop {
        let length = content.read(&mut buffer)?;
        if length == 0 {
            return Ok((size, hex::encode(context.finish())));
        }
        context.update(&buffer[..length]);
        size += length as u64;
    }
}

fn read_limited(path: &Path) -> Result<Vec<u8>, ReleaseError> {
    let file = File::open(path).map_err(ReleaseError::read(path))?;
    let mut content = Vec::new();
    let mut limited = file.take(MAX_MANIFEST_SIZE as u64 + 1);
    limited.read_to_end(&mut content).map_err(ReleaseError::read(path))?;

    if content.len() > MAX_MANIFEST_SIZE {
        let reason = format!("{} exceeds {MAX_MANIFEST_SIZE} bytes", path.display());
        return Err(ReleaseError::InvalidManifest(reason));
    }
    Ok(content)
}

/// Returns whether `name` can be neither a path nor an option of a package manager.
fn is_file_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._+~-".contains(c);
    name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_allowed)
}

fn deserialize_version<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Version, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TemporaryKey;

    fn parse(name: &str, format: &str) -> Result<Manifest, ReleaseError> {
        let json = format!(
            r#"{{"version":"1.1.0","oldest_compatible_version":"1.0.0","added":1,
                "files":[{{"name":"{name}","format":"{format}","size":0,"sha256":""}}]}}"#
        );
        SignedManifest { json: json.into_bytes(), signature: Vec::new() }.parse_unverified()
    }

    #[test]
    fn rejects_modified_manifest_and_package() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.deb");
        std::fs::write(&path, "abc").unwrap();
        let key = TemporaryKey::generate();
        key.sign_directory(dir.path(), "0.2.0", "0.1.0", &[("a.deb", Format::Deb)]).unwrap();
        let keys = TrustedKeys::from_pem(key.public_pem().as_bytes(), "keys").unwrap();

        let mut signed = SignedManifest::read(dir.path()).unwrap();
        let manifest = signed.verify(&keys).unwrap();
        assert_eq!(manifest.version, Version::new(0, 2, 0));
        assert!(manifest.package("riscv64", Format::Deb).is_none());
        let package = manifest.package(std::env::consts::ARCH, Format::Deb).unwrap();
        assert!(package.sha256.starts_with("ba7816bf"));
        package.verify_file(&path).unwrap();

        for content in ["abd", "ab", "abcd"] {
            std::fs::write(&path, content).unwrap();
            assert!(matches!(package.verify_file(&path), Err(ReleaseError::Modified(_))));
        }
        signed.json.push(b' ');
        assert!(matches!(signed.verify(&keys), Err(ReleaseError::Signature { .. })));
    }

    #[test]
    fn accepts_fields_and_formats_of_later_versions() {
        assert_eq!(parse("a.apk", "apk").unwrap().files[0].format, Format::Other);
    }

    #[test]
    fn rejects_paths_and_options_as_names() {
        for name in ["", "..", "../a.deb", "a/b.deb", "/a.deb", "--force", "a b"] {
            assert!(parse(name, "deb").is_err(), "{name}");
        }
    }
}
