//! Content by digest, in `blobs/sha256/<hex>` under the store's root. Blocks on the disk.
//!
//! A blob is complete, verified and synced before it gets its name, so a crash leaves no partial blob.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::{NamedTempFile, TempPath};

use super::digest::{self, Hasher};
use super::disk_pressure::SpaceCheck;
use super::error::{ImageError, IoContext, Result};
use super::json::MAX_JSON;
use super::manifest::{Descriptor, Manifest};

/// Bytes of the largest blob. Real layers are far smaller; the limit ends endless streams.
pub(crate) const MAX_BLOB: u64 = 64 << 30;
/// Bytes copied at a time.
const CHUNK_SIZE: usize = 256 * 1024;

/// The folder of blobs, and one for what is being written.
#[derive(Clone, Debug)]
pub(super) struct Blobs {
    dir: PathBuf,
    tmp: PathBuf,
}

/// Content that is written and hashed but not yet in the store. Dropping it deletes it.
pub(super) struct StagedBlob {
    pub digest: String,
    pub size: u64,
    /// Not open: an archive may have thousands of files.
    pub path: TempPath,
}

impl Blobs {
    pub(super) fn open(root: &Path) -> Result<Self> {
        let blobs = Self { dir: root.join("blobs/sha256"), tmp: root.join("tmp") };
        for dir in [&blobs.dir, &blobs.tmp] {
            create_private_dir(dir)?;
        }
        Ok(blobs)
    }

    /// The path of a blob, which need not exist.
    pub(super) fn path(&self, digest: &str) -> Result<PathBuf> {
        Ok(self.dir.join(digest::hex_part(digest)?))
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
            other => other.context(|| format!("open blob {digest}"))?,
        };
        let size = file.metadata().context(|| format!("examine blob {digest}"))?.len();
        Ok((file, size))
    }

    /// Reads a small blob and verifies its digest again.
    pub(super) fn read_json(&self, digest: &str) -> Result<Vec<u8>> {
        let (file, size) = self.open_blob(digest)?;
        if size > MAX_JSON {
            return Err(ImageError::LimitExceeded {
                subject: format!("blob {digest}"),
                limit: MAX_JSON,
            });
        }
        let mut bytes = Vec::with_capacity(size as usize);
        file.take(MAX_JSON).read_to_end(&mut bytes).context(|| format!("read blob {digest}"))?;
        verify(&format!("blob {digest}"), digest, &digest::from_bytes(&bytes))?;
        Ok(bytes)
    }

    /// The digest of the first blob of `manifest` that is missing.
    pub(super) fn missing<'m>(&self, manifest: &'m Manifest) -> Option<&'m str> {
        manifest.blobs().map(|blob| blob.digest.as_str()).find(|digest| !self.has(digest))
    }

    /// The first blob of `manifest` that has not the length which that says. Some say none.
    pub(super) fn find_size_mismatch<'m>(&self, manifest: &'m Manifest) -> Option<&'m Descriptor> {
        let length = |digest: &str| self.path(digest).ok()?.metadata().ok().map(|meta| meta.len());
        let differs = |blob: &&Descriptor| length(&blob.digest) != Some(blob.size);
        manifest.blobs().filter(|blob| blob.size > 0).find(differs)
    }

    /// Writes a stream to a temporary file, hashing it on the way.
    pub(super) fn stage(&self, mut reader: impl Read, subject: &str) -> Result<StagedBlob> {
        let mut space = SpaceCheck::new(&self.tmp);
        let mut file = self.temp_file()?;
        let mut hasher = Hasher::new();
        let mut size = 0;
        let mut chunk = vec![0; CHUNK_SIZE];
        loop {
            let n = match reader.read(&mut chunk) {
                Ok(0) => break,
                Ok(n) => n,
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(e).context(|| format!("read {subject}")),
            };
            size += n as u64;
            if size > MAX_BLOB {
                return Err(ImageError::LimitExceeded {
                    subject: subject.to_owned(),
                    limit: MAX_BLOB,
                });
            }
            space.before_write(n as u64)?;
            hasher.update(&chunk[..n]);
            file.write_all(&chunk[..n]).context(|| format!("store {subject}"))?;
        }
        Ok(StagedBlob { digest: hasher.finish(), size, path: file.into_temp_path() })
    }

    /// Moves staged content into the store.
    pub(super) fn commit(&self, staged: StagedBlob) -> Result<(String, u64)> {
        let path = self.path(&staged.digest)?;
        if !path.is_file() {
            let context = || format!("store blob {}", staged.digest);
            let file = File::open(&staged.path).context(context)?;
            file.set_permissions(fs::Permissions::from_mode(0o600)).context(context)?;
            file.sync_all().context(context)?;
            staged.path.persist(&path).context(context)?;
            sync_dir(&self.dir)?;
        }
        Ok((staged.digest, staged.size))
    }

    /// Stores a stream that must have the digest `expected`. The stream is verified even if the blob is already stored.
    pub(super) fn put(&self, expected: &str, reader: impl Read) -> Result<()> {
        digest::hex_part(expected)?;
        let staged = self.stage(reader, &format!("blob {expected}"))?;
        verify(&format!("the content received as blob {expected}"), expected, &staged.digest)?;
        self.commit(staged).map(drop)
    }

    /// Stores bytes under their own digest.
    pub(super) fn put_bytes(&self, bytes: &[u8]) -> Result<(String, u64)> {
        let staged = self.stage(bytes, "a document")?;
        self.commit(staged)
    }

    pub(super) fn remove(&self, digest: &str) -> Result<()> {
        match fs::remove_file(self.path(digest)?) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                Err(e).context(|| format!("remove blob {digest}"))
            }
            _ => Ok(()),
        }
    }

    /// Digests of all blobs that are short enough for a manifest.
    pub(super) fn list_small(&self) -> Result<Vec<String>> {
        let context = || format!("list {}", self.dir.display());
        let mut digests = Vec::new();
        for entry in fs::read_dir(&self.dir).context(context)? {
            let entry = entry.context(context)?;
            if entry.metadata().context(context)?.len() <= MAX_JSON
                && let Some(hex) = entry.file_name().to_str()
            {
                digests.push(format!("sha256:{hex}"));
            }
        }
        Ok(digests)
    }

    /// Digests of all blobs that were written before `deadline`.
    pub(super) fn older_than(&self, deadline: std::time::SystemTime) -> Result<Vec<String>> {
        let old = older_than(&self.dir, deadline)?;
        let names = old.iter().filter_map(|path| path.file_name()?.to_str());
        Ok(names.map(|name| format!("sha256:{name}")).collect())
    }

    /// An empty file on the store's file system that is removed when it is dropped.
    pub(super) fn temp_file(&self) -> Result<NamedTempFile> {
        NamedTempFile::new_in(&self.tmp).context(|| "create a temporary image file".to_owned())
    }
}

/// Files of a folder that nobody has written to since `deadline`; none if there is no folder.
pub(super) fn older_than(dir: &Path, deadline: std::time::SystemTime) -> Result<Vec<PathBuf>> {
    let context = || format!("list {}", dir.display());
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.context(context)?,
    };
    let mut old = Vec::new();
    for entry in entries {
        let entry = entry.context(context)?;
        if entry.metadata().and_then(|meta| meta.modified()).context(context)? < deadline {
            old.push(entry.path());
        }
    }
    Ok(old)
}

/// An error unless both digests are the same.
pub(super) fn verify(subject: &str, expected: &str, actual: &str) -> Result<()> {
    if expected == actual {
        return Ok(());
    }
    let (expected, actual) = (expected.to_owned(), actual.to_owned());
    Err(ImageError::DigestMismatch { subject: subject.to_owned(), expected, actual })
}

/// Syncs the names in a folder.
pub(super) fn sync_dir(dir: &Path) -> Result<()> {
    let context = || format!("sync folder {}", dir.display());
    File::open(dir).and_then(|dir| dir.sync_all()).context(context)
}

/// A folder that only root may look into: layers hold setuid programs.
pub(super) fn create_private_dir(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir)
        .and_then(|()| fs::set_permissions(dir, fs::Permissions::from_mode(0o700)))
        .context(|| format!("create folder {}", dir.display()))
}
