//! Temporary build directories on the image store's filesystem.

use std::collections::BTreeSet;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use tokio::task::spawn_blocking;

use super::error::{IoContext, Result};
use super::{ImageStore, compression, entries, unpack};

/// Directory that is deleted recursively on drop.
#[derive(Debug)]
pub struct TempDir(PathBuf);

impl TempDir {
    /// Creates an empty, world-readable directory in `parent`.
    pub fn new_in(parent: &Path) -> Result<Self> {
        let context = || format!("create a directory in {}", parent.display());
        let dir = Self(tempfile::TempDir::new_in(parent).context(context)?.keep());
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755))
            .context(context)?;
        Ok(dir)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Prevents the deletion of the directory.
    pub fn keep(mut self) {
        self.0.clear();
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        if path.as_os_str().is_empty() {
            return;
        }

        let remove = move || {
            if let Err(error) = swarm_disk::remove_tree(&path) {
                tracing::warn!(%error, "failed to remove {}", path.display());
            }
        };
        // Deleting many files is slow. If the thread cannot be spawned, the daemon cleans up on its
        // next start.
        let _ = std::thread::Builder::new().name("remove-dir".to_owned()).spawn(remove);
    }
}

impl ImageStore {
    /// Creates an empty, world-readable temporary directory.
    pub fn create_temp_dir(&self) -> Result<TempDir> {
        TempDir::new_in(&self.inner.root.join("tmp"))
    }

    /// Extracts an archive, optionally compressed in any common format, into an empty directory.
    /// Entries cannot escape the directory. Files are owned by root unless `preserve_owners` is
    /// set.
    pub async fn unpack(
        &self,
        archive: impl Read + Send + 'static,
        dir: TempDir,
        preserve_owners: bool,
    ) -> Result<TempDir> {
        // The thread owns the directory, because it continues to write if the caller is canceled.
        spawn_blocking(move || {
            let context = || "read the archive".to_owned();
            let mut decoded = compression::decompress_any(archive).context(context)?;
            unpack::unpack_plain(
                &mut decoded,
                dir.path(),
                entries::MAX_UNPACKED_SIZE,
                preserve_owners,
            )?;
            entries::check_trailer(decoded, "archive")?;
            Ok(dir)
        })
        .await?
    }
}

/// Returns the directories that have an entry of their own in an archive, such as `usr/bin`.
/// Performs blocking I/O.
pub fn list_archive_dirs(file: impl Read) -> std::io::Result<BTreeSet<PathBuf>> {
    let mut archive = tar::Archive::new(compression::decompress_any(file)?);
    let mut dirs = BTreeSet::new();
    for entry in archive.entries()? {
        let entry = entry?;
        if entry.header().entry_type().is_dir() {
            let path = entry.path()?;
            let names = path.components().filter(|name| matches!(name, Component::Normal(_)));
            dirs.insert(names.collect::<PathBuf>());
        }
    }
    Ok(dirs)
}

/// Returns whether `file` is a tar archive, optionally compressed. Performs blocking I/O.
pub fn is_archive(file: impl Read) -> bool {
    const HEADER_SIZE: usize = 512;
    const CHECKSUM_FIELD: std::ops::Range<usize> = 148..156;

    let Ok(mut decoded) = compression::decompress_any(file) else { return false };
    let mut head = [0; HEADER_SIZE];
    if decoded.read_exact(&mut head).is_err() {
        return false;
    }
    let Ok(expected) = tar::Header::from_byte_slice(&head).cksum() else { return false };

    // The checksum is computed with the checksum field set to spaces.
    head[CHECKSUM_FIELD].fill(b' ');
    let actual: u32 = head.into_iter().map(u32::from).sum();
    actual == expected
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::RawTar;

    #[test]
    fn detects_archive_by_first_header() {
        let tar = RawTar::default().file("a", b"1").finish();
        assert!(is_archive(&tar[..]));
        assert!(is_archive(zstd::encode_all(&tar[..], 1).unwrap().as_slice()));
        assert!(!is_archive(&[0; 1024][..]) && !is_archive(&b"text"[..]));
    }

    #[test]
    #[ignore = "needs root"]
    fn plain_unpack_ignores_whiteout_semantics() {
        let dir = tempfile::tempdir().unwrap();
        let tar = RawTar::default().file(".wh.a", b"1").finish();
        unpack::unpack_plain(&tar[..], dir.path(), 10, true).unwrap();
        assert_eq!(std::fs::read(dir.path().join(".wh.a")).unwrap(), b"1");
    }
}
