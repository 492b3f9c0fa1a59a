//! Atomic file replacement. Readers observe either the old or the new content, even after a power
//! loss, and always the new content once the write has returned.
//!
//! Crates such as `tempfile` use a random name for each temporary file, so every crash would leak a
//! file that may contain a key. This module uses a fixed name that the next write reuses.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

#[cfg(any(test, feature = "power-loss"))]
use crate::power_loss::record_step;
use crate::with_reserved_space;

/// No-op. Write steps are only recorded by power loss tests.
#[cfg(not(any(test, feature = "power-loss")))]
fn record_step(_path: &Path, _unsynced: Option<&Path>) {}

/// Atomically creates or replaces the file at `path` with the specified content and mode. Uses
/// reserved space if the disk is full. The parent directory must exist.
///
/// Returns the file, open for writing and positioned at the end.
pub fn write_atomic(path: &Path, mode: u32, data: &[u8]) -> io::Result<File> {
    with_reserved_space(path, || write_atomic_with(path, mode, |file| file.write_all(data)))
}

/// Like [`write_atomic`], but does not sync. Intended for data that is obsolete after a reboot: the
/// replacement is only atomic while the system is running.
pub fn write_atomic_nosync(path: &Path, mode: u32, data: &[u8]) -> io::Result<()> {
    with_reserved_space(path, || {
        let (temp, file) = write_temp(path, mode, |file| file.write_all(data))?;
        fs::rename(&temp, path).inspect_err(|_| discard(&temp))?;
        file.unlock()
    })
}

/// Like [`write_atomic`], but calls `write` to produce the content and does not use reserved space.
/// Wrap the call in [`with_reserved_space`] if it must succeed on a full disk. The old file is
/// unchanged on error.
pub fn write_atomic_with(
    path: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<File> {
    let (temp, file) = write_temp(path, mode, write)?;
    record_step(&temp, Some(&temp));

    // The content must be durable before the rename. Otherwise a power loss could leave an empty or
    // partial file under the final name.
    file.sync_all().inspect_err(|_| discard(&temp))?;
    record_step(&temp, None);

    fs::rename(&temp, path).inspect_err(|_| discard(&temp))?;
    record_step(path, None);
    sync_parent_dir(path)?;

    // Release the lock explicitly. Otherwise the next write would block until the caller closes the
    // returned file.
    file.unlock()?;
    Ok(file)
}

/// Writes the new content to a temporary file next to `path`. The temporary file is returned
/// locked, and must stay locked until it has been renamed.
fn write_temp(
    path: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<(PathBuf, File)> {
    let temp = temp_path(path);
    let mut file = open_locked(&temp, mode)?;

    // A file that a crash left behind still has its old content and mode.
    file.set_len(0)
        .and_then(|()| file.set_permissions(Permissions::from_mode(mode)))
        .and_then(|()| write(&mut file))
        .inspect_err(|_| discard(&temp))?;
    Ok((temp, file))
}

/// Removes the temporary file of a failed write, to free its disk space.
fn discard(temp: &Path) {
    let _ = fs::remove_file(temp);
}

/// Durably renames a file or directory. The content must already be synced, and both paths must be
/// on the same filesystem.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    record_step(to, None);

    sync_parent_dir(to)?;
    if from.parent() != to.parent() {
        sync_parent_dir(from)?;
    }
    Ok(())
}

/// Returns the path of the temporary file. A file left by a crash is reused by the next write.
fn temp_path(path: &Path) -> PathBuf {
    let mut temp = OsString::from(path);
    temp.push(".part");
    temp.into()
}

/// Opens and locks the temporary file, blocking other threads and processes that replace the same
/// file.
fn open_locked(temp: &Path, mode: u32) -> io::Result<File> {
    loop {
        let file =
            OpenOptions::new().write(true).create(true).truncate(false).mode(mode).open(temp)?;
        file.lock()?;

        // While we waited for the lock, its holder may have renamed or removed the file. Writing to
        // it would then change the final file in place, or be lost, so open the path again.
        match fs::metadata(temp) {
            Ok(metadata) if metadata.ino() == file.metadata()?.ino() => return Ok(file),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
}

fn sync_parent_dir(path: &Path) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn file_names(dir: &Path) -> Vec<OsString> {
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    }

    #[test]
    fn replaces_content_and_mode_despite_stale_temp_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key.pem");
        fs::write(&path, "old").unwrap();
        fs::write(temp_path(&path), "stale content that is longer than the new content").unwrap();
        write_atomic(&path, 0o600, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        write_atomic_nosync(&path, 0o640, b"newer").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"newer");
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o640);
        assert_eq!(file_names(dir.path()), ["key.pem"]);
    }

    #[test]
    fn failed_write_preserves_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        write_atomic(&path, 0o600, b"old").unwrap();
        let partial_write = |file: &mut File| {
            file.write_all(b"ne")?;
            Err(ErrorKind::StorageFull.into())
        };
        assert_eq!(
            write_atomic_with(&path, 0o600, partial_write).unwrap_err().kind(),
            ErrorKind::StorageFull
        );
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(file_names(dir.path()), ["record"]);
    }

    #[test]
    fn concurrent_writes_are_atomic() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        thread::scope(|scope| {
            for letter in b'a'..b'i' {
                let path = &path;
                scope.spawn(move || {
                    for length in 1..20 {
                        // Keep the file open, like callers that append to it.
                        let _file = write_atomic(path, 0o600, &vec![letter; length * 100]).unwrap();
                        let content = fs::read(path).unwrap();
                        assert!(content.iter().all(|byte| *byte == content[0]), "{content:?}");
                    }
                });
            }
        });
        assert_eq!(file_names(dir.path()), ["record"]);
    }
}
