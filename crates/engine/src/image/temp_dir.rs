//! Folders for what builds work on, on the disk of the images.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::error::{IoContext, Result};
use super::{ImageStore, compression, entries, unpack};
use crate::removal;

/// A folder that is removed with all its content when it is dropped.
#[derive(Debug)]
pub struct TempDir(PathBuf);

impl TempDir {
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        let remove = move || {
            if let Err(error) = removal::remove(&path) {
                tracing::warn!(%error, "could not remove {}", path.display());
            }
        };
        // Many files take a while. Without a thread, the next start of the daemon removes them.
        let _ = std::thread::Builder::new().name("remove-folder".to_owned()).spawn(remove);
    }
}

impl ImageStore {
    /// Makes an empty folder that all may read.
    pub fn create_temp_dir(&self) -> Result<TempDir> {
        let context = || "make a folder for a build".to_owned();
        let path = tempfile::TempDir::new_in(self.inner.root.join("tmp")).context(context)?.keep();
        let dir = TempDir(path);
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755))
            .context(context)?;
        Ok(dir)
    }

    /// Unpacks an archive into an empty folder. It may be plain, or compressed in any usual way. No entry gets out of the folder.
    /// Its files keep their owners, or else belong to root.
    pub async fn unpack(
        &self,
        archive: impl Read + Send + 'static,
        dir: &Path,
        preserve_owners: bool,
    ) -> Result<()> {
        let dir = dir.to_owned();
        super::blocking(move || {
            let decoded =
                compression::decompress_any(archive).context(|| "read the archive".to_owned())?;
            unpack::unpack_plain(decoded, &dir, entries::MAX_UNPACKED, preserve_owners).map(drop)
        })
        .await
    }
}

/// Whether a file is a tar archive, compressed or not. Blocks.
pub fn is_archive(file: impl Read) -> bool {
    let Ok(decoded) = compression::decompress_any(file) else { return false };
    let mut head = Vec::new();
    const HEADER_SIZE: usize = 512;
    if decoded.take(HEADER_SIZE as u64).read_to_end(&mut head).is_err() || head.len() < HEADER_SIZE
    {
        return false;
    }
    let header = tar::Header::from_byte_slice(&head);
    // The sum counts its own field as blanks.
    let sum = |bytes: &[u8]| bytes.iter().map(|byte| u32::from(*byte)).sum::<u32>();
    let actual = sum(&head[..148]) + 8 * u32::from(b' ') + sum(&head[156..]);
    header.cksum().is_ok_and(|expected| expected == actual)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::tests::fixture::RawTar;

    #[test]
    fn detects_archive_by_first_header() {
        let tar = RawTar::default().file("a", b"1").finish();
        assert!(is_archive(&tar[..]));
        assert!(is_archive(zstd::encode_all(&tar[..], 1).unwrap().as_slice()));
        assert!(!is_archive(&[0; 1024][..]) && !is_archive(&b"text"[..]));
    }

    #[test]
    fn plain_unpack_ignores_whiteout_semantics() {
        let dir = tempfile::tempdir().unwrap();
        let tar = RawTar::default().file(".wh.a", b"1").finish();
        unpack::unpack_plain(&tar[..], dir.path(), 10, true).unwrap();
        assert_eq!(std::fs::read(dir.path().join(".wh.a")).unwrap(), b"1");
    }
}
