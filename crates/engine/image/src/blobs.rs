//! Content-addressed blob store in `blobs/sha256/<hex>` under the store root. All functions perform
//! blocking I/O.
//!
//! A blob is fully written, verified and synced before it is renamed into the store, so a crash
//! never leaves a partial blob.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::{NamedTempFile, TempPath};

use super::digest::{self, Hasher};
use super::disk_pressure::SpaceCheck;
use super::error::{ImageError, IoContext, Limit, Result};
use super::growing_file::GrowingFile;
use super::json::MAX_JSON_SIZE;
use super::manifest::{Descriptor, Manifest};

/// Maximum blob size in bytes. Real layers are far smaller; the limit guards against unbounded
/// streams.
pub const MAX_BLOB_SIZE: u64 = 64 << 30;
/// Size of the copy buffer in bytes.
const CHUNK_SIZE: usize = 256 * 1024;

/// The blob directory and a staging directory for writes in progress.
#[derive(Clone, Debug)]
pub(super) struct Blobs {
    dir: PathBuf,
    staging_dir: PathBuf,
}

/// A blob that is written and hashed but not yet committed. The file is deleted on drop.
pub(super) struct StagedBlob {
    pub digest: String,
    pub size: u64,
    /// Path of the temporary file. The file is not kept open, because an archive may contain
    /// thousands of files.
    pub path: TempPath,
}

impl Blobs {
    pub(super) fn open(root: &Path) -> Result<Self> {
        let blobs = Self { dir: root.join("blobs/sha256"), staging_dir: root.join("tmp") };
        for dir in [&blobs.dir, &blobs.staging_dir] {
            create_private_dir(dir)?;
        }
        Ok(blobs)
    }

    /// Returns the path of a blob, which may not exist.
    pub(super) fn path(&self, digest: &str) -> Result<PathBuf> {
        Ok(self.dir.join(digest::hex_part(digest)?))
    }

    pub(super) fn has(&self, digest: &str) -> bool {
        self.path(digest).is_ok_and(|path| path.is_file())
    }

    /// Opens a blob and returns the file and its size in bytes.
    pub(super) fn open_blob(&self, digest: &str) -> Result<(File, u64)> {
        let path = self.path(digest)?;
        let file = match File::open(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                return Err(ImageError::NotFound(digest.to_owned()));
            }
            other => other.context(|| format!("open blob {digest}"))?,
        };

        let size = file.metadata().context(|| format!("stat blob {digest}"))?.len();
        Ok((file, size))
    }

    /// Reads a JSON blob into memory and verifies its digest.
    pub(super) fn read_json(&self, digest: &str) -> Result<Vec<u8>> {
        let (file, size) = self.open_blob(digest)?;
        if size > MAX_JSON_SIZE {
            return Err(ImageError::LimitExceeded {
                subject: format!("blob {digest}"),
                limit: Limit::Bytes(MAX_JSON_SIZE),
            });
        }

        let mut bytes = Vec::with_capacity(size as usize);
        file.take(MAX_JSON_SIZE)
            .read_to_end(&mut bytes)
            .context(|| format!("read blob {digest}"))?;

        verify_digest(&format!("blob {digest}"), digest, &digest::from_bytes(&bytes))?;
        Ok(bytes)
    }

    /// Returns the digest of the first missing blob of `manifest`.
    pub(super) fn find_missing<'m>(&self, manifest: &'m Manifest) -> Option<&'m str> {
        manifest.blobs().map(|blob| blob.digest.as_str()).find(|digest| !self.has(digest))
    }

    /// Returns the first blob with a size that differs from its descriptor in `manifest`.
    /// Descriptors without a size are skipped.
    pub(super) fn find_size_mismatch<'m>(&self, manifest: &'m Manifest) -> Option<&'m Descriptor> {
        manifest.blobs().find(|blob| blob.size > 0 && self.size(&blob.digest) != Some(blob.size))
    }

    /// Returns the size of a blob in bytes, or `None` if it is missing.
    pub(super) fn size(&self, digest: &str) -> Option<u64> {
        let metadata = self.path(digest).ok()?.metadata().ok()?;
        Some(metadata.len())
    }

    /// Writes a stream to a temporary file while computing its digest.
    pub(super) fn stage(&self, reader: impl Read, subject: &str) -> Result<StagedBlob> {
        self.stage_growing(reader, subject, &GrowingFile::default())
    }

    /// Like [`Self::stage`], and reports each write to `growing`.
    pub(super) fn stage_growing(
        &self,
        mut reader: impl Read,
        subject: &str,
        growing: &GrowingFile,
    ) -> Result<StagedBlob> {
        let mut space_check = SpaceCheck::new(&self.staging_dir);
        let mut file = self.temp_file()?;
        growing.attach(file.as_file(), 0);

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
            if size > MAX_BLOB_SIZE {
                return Err(ImageError::LimitExceeded {
                    subject: subject.to_owned(),
                    limit: Limit::Bytes(MAX_BLOB_SIZE),
                });
            }

            space_check.before_write(n as u64)?;
            hasher.update(&chunk[..n]);
            file.write_all(&chunk[..n]).context(|| format!("store {subject}"))?;
            growing.set_length(size);
        }

        Ok(StagedBlob { digest: hasher.finish(), size, path: file.into_temp_path() })
    }

    /// Flushes a staged blob that the store does not have, so that [`Self::commit`] is fast.
    pub(super) fn sync(&self, staged: StagedBlob) -> Result<StagedBlob> {
        if !self.has(&staged.digest) {
            let result = File::open(&staged.path).and_then(|file| file.sync_all());
            result.context(|| format!("store blob {}", staged.digest))?;
        }
        Ok(staged)
    }

    /// Moves a staged blob into the store.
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

    /// Stores a stream that must have the digest `expected`. The stream is verified even if the
    /// blob is already stored.
    pub(super) fn put(
        &self,
        expected: &str,
        reader: impl Read,
        growing: &GrowingFile,
    ) -> Result<()> {
        digest::hex_part(expected)?;
        let staged = self.stage_growing(reader, &format!("blob {expected}"), growing)?;
        verify_digest(
            &format!("the content received as blob {expected}"),
            expected,
            &staged.digest,
        )?;

        growing.set_verified();
        self.commit(staged).map(drop)
    }

    /// Stores `bytes` and returns their digest and size.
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

    /// Returns the digests of all blobs that are small enough to be a manifest.
    pub(super) fn list_manifest_candidates(&self) -> Result<Vec<String>> {
        let context = || format!("list {}", self.dir.display());
        let mut digests = Vec::new();
        for entry in fs::read_dir(&self.dir).context(context)? {
            let entry = entry.context(context)?;
            if entry.metadata().context(context)?.len() <= MAX_JSON_SIZE
                && let Some(hex) = entry.file_name().to_str()
            {
                digests.push(format!("sha256:{hex}"));
            }
        }
        Ok(digests)
    }

    /// Returns the digests of all blobs written before `cutoff`.
    pub(super) fn older_than(&self, cutoff: std::time::SystemTime) -> Result<Vec<String>> {
        let old = files_older_than(&self.dir, cutoff)?;
        let names = old.iter().filter_map(|path| path.file_name()?.to_str());
        Ok(names.map(|name| format!("sha256:{name}")).collect())
    }

    /// Creates an empty file on the store's filesystem that is removed on drop.
    pub(super) fn temp_file(&self) -> Result<NamedTempFile> {
        NamedTempFile::new_in(&self.staging_dir)
            .context(|| "create a temporary image file".to_owned())
    }
}

/// Returns the files in `dir` that were last modified before `cutoff`. Empty if the directory does
/// not exist.
pub(super) fn files_older_than(dir: &Path, cutoff: std::time::SystemTime) -> Result<Vec<PathBuf>> {
    let context = || format!("list {}", dir.display());
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.context(context)?,
    };

    let mut old = Vec::new();
    for entry in entries {
        let entry = entry.context(context)?;
        if entry.metadata().and_then(|meta| meta.modified()).context(context)? < cutoff {
            old.push(entry.path());
        }
    }
    Ok(old)
}

/// Fails if the digests differ.
pub(super) fn verify_digest(subject: &str, expected: &str, actual: &str) -> Result<()> {
    if expected == actual {
        return Ok(());
    }
    Err(ImageError::DigestMismatch {
        subject: subject.to_owned(),
        expected: expected.to_owned(),
        actual: actual.to_owned(),
    })
}

/// Syncs a directory's entries to disk.
pub(super) fn sync_dir(dir: &Path) -> Result<()> {
    let context = || format!("sync directory {}", dir.display());
    File::open(dir).and_then(|dir| dir.sync_all()).context(context)
}

/// Creates a directory that only root can access, because layers contain setuid binaries.
pub(super) fn create_private_dir(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir)
        .and_then(|()| fs::set_permissions(dir, fs::Permissions::from_mode(0o700)))
        .context(|| format!("create directory {}", dir.display()))
}
