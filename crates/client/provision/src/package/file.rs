//! A package file and its checksum. All functions perform blocking I/O.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use swarm_release::{MANIFEST_FILE, SignedManifest, TrustedKeys};
use tempfile::TempPath;

use crate::error::PackageError;

/// File in a release directory that lists the checksums of the packages.
const CHECKSUMS_FILE: &str = "SHA256SUMS";
/// Upper bound for the ratio of the extracted size to the size of a compressed package.
const COMPRESSION_RATIO: u64 = 4;

/// Format of a package.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Deb,
    Rpm,
    Tar,
}

impl Format {
    /// Returns the format that a file name or URL indicates.
    pub fn from_name(name: &str) -> Option<Self> {
        if name.ends_with(".deb") {
            Some(Self::Deb)
        } else if name.ends_with(".rpm") {
            Some(Self::Rpm)
        } else if name.ends_with(".tar.gz") || name.ends_with(".tar") {
            Some(Self::Tar)
        } else {
            None
        }
    }

    /// Returns the function of the script that installs this format.
    pub fn install_function(self) -> &'static str {
        match self {
            Self::Deb => "install_deb",
            Self::Rpm => "install_rpm",
            Self::Tar => "install_tar",
        }
    }
}

/// A package that is ready to be uploaded.
#[derive(Debug)]
pub struct PackageFile {
    pub path: PathBuf,
    /// Name for messages.
    pub name: String,
    pub format: Format,
    pub size: u64,
    /// Bytes needed for the package, its extracted files and the installed files.
    pub required_space: u64,
    /// Hexadecimal SHA-256 checksum.
    pub sha256: String,
    /// Deletes a generated archive on drop.
    _temporary: Option<TempPath>,
}

impl PackageFile {
    /// Reads the file. Fails if its directory has a checksum list with another checksum for it.
    pub(super) fn read(path: PathBuf, format: Format) -> Result<Self, PackageError> {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let package = Self::new(path, name, format, None)?;

        let list_path = package.path.with_file_name(CHECKSUMS_FILE);
        let list = match std::fs::read_to_string(&list_path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(package),
            list => list.map_err(PackageError::read(&list_path))?,
        };
        if listed_checksum(&list, &package.name).is_some_and(|sum| sum != package.sha256) {
            return Err(PackageError::Checksum { name: package.name, list: list_path });
        }

        Ok(package)
    }

    /// Fails unless the manifest in the file's directory lists it, and one of the `keys` signed it.
    /// The host compares the upload with the same checksum, so a later change is also detected.
    pub(super) fn verify_signature(&self, keys: &TrustedKeys) -> Result<(), PackageError> {
        let dir = self.path.parent().unwrap_or(Path::new("."));
        if !dir.join(MANIFEST_FILE).exists() {
            return Err(PackageError::Unsigned { name: self.name.clone() });
        }

        let manifest = SignedManifest::read(dir)?.verify(keys)?;
        Ok(manifest.file(&self.name)?.verify_checksum(self.size, &self.sha256)?)
    }

    /// Reads an archive of the local installation.
    pub(super) fn from_archive(archive: TempPath) -> Result<Self, PackageError> {
        let name = "the local installation".to_owned();
        Self::new(archive.to_path_buf(), name, Format::Tar, Some(archive))
    }

    fn new(
        path: PathBuf,
        name: String,
        format: Format,
        temp: Option<TempPath>,
    ) -> Result<Self, PackageError> {
        let file = File::open(&path).map_err(PackageError::read(&path))?;
        let (size, sha256) = swarm_release::checksum(file).map_err(PackageError::read(&path))?;

        let is_compressed = path.extension().is_none_or(|extension| extension != "tar");
        let extracted = if is_compressed { size * COMPRESSION_RATIO } else { size };
        let required_space = size + 2 * extracted;

        Ok(Self { path, name, format, size, required_space, sha256, _temporary: temp })
    }
}

/// Returns the checksum of `name` in the output of `sha256sum`.
fn listed_checksum<'l>(list: &'l str, name: &str) -> Option<&'l str> {
    for line in list.lines() {
        let Some((checksum, file)) = line.split_once(' ') else { continue };

        // The name follows a second space, or an asterisk if the file was read in binary mode.
        let file = file.trim_start_matches([' ', '*']).trim_start_matches("./");
        if file == name {
            return Some(checksum);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verifies_listed_checksum() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.deb");
        std::fs::write(&path, "abc").unwrap();
        let package = PackageFile::read(path.clone(), Format::Deb).unwrap();
        assert!(package.sha256.starts_with("ba7816bf") && package.size == 3);
        let list = format!("00  b.deb\n{}  a.deb\n", package.sha256);
        std::fs::write(dir.path().join(CHECKSUMS_FILE), list).unwrap();
        assert!(PackageFile::read(path.clone(), Format::Deb).is_ok());
        std::fs::write(&path, "abd").unwrap();
        assert!(PackageFile::read(path, Format::Deb).is_err());
    }
}
