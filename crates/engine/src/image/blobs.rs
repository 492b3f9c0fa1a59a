//! Content by digest, in `blobs/sha256/<hex>` under the store's root. Blocks on the disk.
//!
//! A blob is complete, verified and synced before it gets its name, so a crash leaves no partial blob.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::{NamedTempFile, TempPath};

use super::digest::{self, Hasher};
use super::error::{Doing, ImageError, Result};
use super::json::MAX_JSON;
use super::manifest::{Descriptor, Manifest};
use super::room::RoomCheck;

/// Bytes of the largest blob. Real layers are far smaller; the limit ends endless streams.
pub(crate) const MAX_BLOB: u64 = 64 << 30;
/// Bytes copied at a time.
const CHUNK: usize = 256 * 1024;

/// The folder of blobs, and one for what is being written.
#[derive(Clone, Debug)]
pub(super) struct Blobs {
    dir: PathBuf,
    tmp: PathBuf,
}

/// Content that is written and hashed but not yet in the store. Dropping it deletes it.
pub(super) struct Staged {
    pub digest: String,
    pub size: u64,
    /// Not open: an archive may have thousands of files.
    pub path: TempPath,
}

impl Blobs {
    pub(super) fn open(root: &Path) -> Result<Self> {
        let blobs = Self { dir: root.join("blobs/sha256"), tmp: root.join("tmp") };
        for dir in [&blobs.dir, &blobs.tmp] {
            make_dir(dir)?;
        }
        Ok(blobs)
    }

    /// The path of a blob, which need not exist.
    pub(super) fn path(&self, digest: &str) -> Result<PathBuf> {
        Ok(self.dir.join(digest::hex_of(digest)?))
    }

    pub(super) fn has(&self, digest: &str) -> bool {
        self.path(digest).is_ok_and(|path| path.is_file())
    }

    /// The file of a blob and its length in bytes.
    pub(super) fn open_blob(&self, digest: &str) -> Result<(File, u64)> {
        let path = self.path(digest)?;
        let file = match File::open(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                return Err(ImageError::NotFound(digest.to_owned()));
            }
            other => other.doing(|| format!("open blob {digest}"))?,
        };
        let size = file.metadata().doing(|| format!("examine blob {digest}"))?.len();
        Ok((file, size))
    }

    /// Reads a small blob and verifies its digest again.
    pub(super) fn read_json(&self, digest: &str) -> Result<Vec<u8>> {
        let (file, size) = self.open_blob(digest)?;
        if size > MAX_JSON {
            return Err(ImageError::OverLimit { what: format!("blob {digest}"), limit: MAX_JSON });
        }
        let mut bytes = Vec::with_capacity(size as usize);
        file.take(MAX_JSON).read_to_end(&mut bytes).doing(|| format!("read blob {digest}"))?;
        verify(&format!("blob {digest}"), digest, &digest::of_bytes(&bytes))?;
        Ok(bytes)
    }

    /// The digest of the first blob of `manifest` that is missing.
    pub(super) fn missing<'m>(&self, manifest: &'m Manifest) -> Option<&'m str> {
        manifest.blobs().map(|blob| blob.digest.as_str()).find(|digest| !self.has(digest))
    }

    /// The first blob of `manifest` that has not the length which that says. Some say none.
    pub(super) fn of_other_length<'m>(&self, manifest: &'m Manifest) -> Option<&'m Descriptor> {
        let length = |digest: &str| self.path(digest).ok()?.metadata().ok().map(|meta| meta.len());
        let differs = |blob: &&Descriptor| length(&blob.digest) != Some(blob.size);
        manifest.blobs().filter(|blob| blob.size > 0).find(differs)
    }

    /// Writes a stream to a temporary file, hashing it on the way.
    pub(super) fn stage(&self, mut reader: impl Read, what: &str) -> Result<Staged> {
        let mut room = RoomCheck::new(&self.tmp);
        let mut file = self.temp_file()?;
        let mut hasher = Hasher::new();
        let mut size = 0;
        let mut chunk = vec![0; CHUNK];
        loop {
            let n = match reader.read(&mut chunk) {
                Ok(0) => break,
                Ok(n) => n,
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(e).doing(|| format!("read {what}")),
            };
            size += n as u64;
            if size > MAX_BLOB {
                return Err(ImageError::OverLimit { what: what.to_owned(), limit: MAX_BLOB });
            }
            room.before_write(n as u64)?;
            hasher.update(&chunk[..n]);
            file.write_all(&chunk[..n]).doing(|| format!("store {what}"))?;
        }
        Ok(Staged { digest: hasher.finish(), size, path: file.into_temp_path() })
    }

    /// Moves staged content into the store.
    pub(super) fn keep(&self, staged: Staged) -> Result<(String, u64)> {
        let path = self.path(&staged.digest)?;
        if !path.is_file() {
            let doing = || format!("store blob {}", staged.digest);
            let file = File::open(&staged.path).doing(doing)?;
            file.set_permissions(fs::Permissions::from_mode(0o600)).doing(doing)?;
            file.sync_all().doing(doing)?;
            staged.path.persist(&path).doing(doing)?;
            sync_dir(&self.dir)?;
        }
        Ok((staged.digest, staged.size))
    }

    /// Stores a stream that must have the digest `expected`. The stream is verified even if the blob is already stored.
    pub(super) fn put(&self, expected: &str, reader: impl Read) -> Result<()> {
        digest::hex_of(expected)?;
        let staged = self.stage(reader, &format!("blob {expected}"))?;
        verify(&format!("the content received as blob {expected}"), expected, &staged.digest)?;
        self.keep(staged).map(drop)
    }

    /// Stores bytes under their own digest.
    pub(super) fn put_bytes(&self, bytes: &[u8]) -> Result<(String, u64)> {
        let staged = self.stage(bytes, "a document")?;
        self.keep(staged)
    }

    pub(super) fn remove(&self, digest: &str) -> Result<()> {
        match fs::remove_file(self.path(digest)?) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                Err(e).doing(|| format!("remove blob {digest}"))
            }
            _ => Ok(()),
        }
    }

    /// Digests of all blobs that are short enough for a manifest.
    pub(super) fn short(&self) -> Result<Vec<String>> {
        let doing = || format!("list {}", self.dir.display());
        let mut short = Vec::new();
        for entry in fs::read_dir(&self.dir).doing(doing)? {
            let entry = entry.doing(doing)?;
            if entry.metadata().doing(doing)?.len() <= MAX_JSON
                && let Some(hex) = entry.file_name().to_str()
            {
                short.push(format!("sha256:{hex}"));
            }
        }
        Ok(short)
    }

    /// Digests of all blobs that were written before `deadline`.
    pub(super) fn older_than(&self, deadline: std::time::SystemTime) -> Result<Vec<String>> {
        let old = older_than(&self.dir, deadline)?;
        let names = old.iter().filter_map(|path| path.file_name()?.to_str());
        Ok(names.map(|name| format!("sha256:{name}")).collect())
    }

    /// An empty file on the store's file system that is removed when it is dropped.
    pub(super) fn temp_file(&self) -> Result<NamedTempFile> {
        NamedTempFile::new_in(&self.tmp).doing(|| "create a temporary image file".to_owned())
    }
}

/// Files of a folder that nobody has written to since `deadline`; none if there is no folder.
pub(super) fn older_than(dir: &Path, deadline: std::time::SystemTime) -> Result<Vec<PathBuf>> {
    let doing = || format!("list {}", dir.display());
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.doing(doing)?,
    };
    let mut old = Vec::new();
    for entry in entries {
        let entry = entry.doing(doing)?;
        if entry.metadata().and_then(|meta| meta.modified()).doing(doing)? < deadline {
            old.push(entry.path());
        }
    }
    Ok(old)
}

/// An error unless both digests are the same.
pub(super) fn verify(what: &str, expected: &str, actual: &str) -> Result<()> {
    if expected == actual {
        return Ok(());
    }
    let (expected, actual) = (expected.to_owned(), actual.to_owned());
    Err(ImageError::DigestMismatch { what: what.to_owned(), expected, actual })
}

/// Syncs the names in a folder.
pub(super) fn sync_dir(dir: &Path) -> Result<()> {
    let doing = || format!("sync folder {}", dir.display());
    File::open(dir).and_then(|dir| dir.sync_all()).doing(doing)
}

/// A folder that only root may look into: layers hold setuid programs.
pub(super) fn make_dir(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir)
        .and_then(|()| fs::set_permissions(dir, fs::Permissions::from_mode(0o700)))
        .doing(|| format!("create folder {}", dir.display()))
}
