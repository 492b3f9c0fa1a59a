//! Disk usage of directories.

use std::collections::HashSet;
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use tokio::sync::{Semaphore, SemaphorePermit};

/// Unit of `st_blocks` in bytes.
const BLOCK_SIZE: u64 = 512;
/// Limits scans to one at a time, because they are I/O intensive and any client can request them at
/// any rate.
static SCAN_PERMITS: Semaphore = Semaphore::const_new(1);

/// Acquires the permit to scan a directory.
pub async fn acquire_scan_permit() -> Option<SemaphorePermit<'static>> {
    // The semaphore is never closed.
    SCAN_PERMITS.acquire().await.ok()
}

/// Returns the disk space in bytes used by all files under `dir` on the same filesystem. As in
/// Docker, directories themselves are not counted. Concurrently removed files are skipped. Performs
/// blocking I/O.
pub fn dir_size(dir: &Path) -> io::Result<u64> {
    sum_files(dir, |meta| meta.blocks() * BLOCK_SIZE)
}

/// Like [`dir_size`], but adds up the file lengths, which is how Docker measures containers.
pub fn apparent_dir_size(dir: &Path) -> io::Result<u64> {
    sum_files(dir, Metadata::len)
}

fn sum_files(dir: &Path, file_size: fn(&Metadata) -> u64) -> io::Result<u64> {
    let device = std::fs::symlink_metadata(dir)?.dev();
    let mut total = 0_u64;
    let mut seen_inodes = HashSet::new();
    let mut dirs = vec![dir.to_owned()];

    while let Some(dir) = dirs.pop() {
        let entries = match std::fs::read_dir(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let Ok(meta) = entry.metadata() else { continue };
            if meta.dev() != device {
                continue;
            }

            if meta.is_dir() {
                dirs.push(entry.path());
            } else if meta.nlink() <= 1 || seen_inodes.insert(meta.ino()) {
                // A file with several hard links is counted once.
                total = total.saturating_add(file_size(&meta));
            }
        }
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_hard_links_once() {
        let dir = tempfile::tempdir().unwrap();
        let subdir = dir.path().join("below");
        std::fs::create_dir(&subdir).unwrap();
        assert_eq!(dir_size(dir.path()).unwrap(), 0);
        std::fs::write(subdir.join("a"), vec![1; 100_000]).unwrap();
        let before = dir_size(dir.path()).unwrap();
        assert!(before >= 100_000, "{before}");
        std::fs::hard_link(subdir.join("a"), dir.path().join("b")).unwrap();
        assert_eq!(dir_size(dir.path()).unwrap(), before);
        assert_eq!(apparent_dir_size(dir.path()).unwrap(), 100_000);
        assert!(dir_size(&dir.path().join("none")).is_err());
    }
}
