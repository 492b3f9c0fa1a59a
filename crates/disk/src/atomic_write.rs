//! Replaces files as a whole. A reader finds the old file or the new one, also after a power cut, and the new one once the write
//! has returned.
//!
//! The libraries for this use a random name for each temporary file. Each crash would leave such a file, perhaps with a key in
//! it. Here the name is fixed, and the next write uses the same file again.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

#[cfg(any(test, feature = "power-cuts"))]
use crate::power_cut::record_step;
use crate::with_reserve;

/// The steps of a write matter to tests only, which cut the power there.
#[cfg(not(any(test, feature = "power-cuts")))]
fn record_step(_path: &Path, _unsynced: Option<&Path>) {}

/// Replaces or creates the file at `path` with this content and these permissions. If the disk is full, a part of the reserve
/// is used. The folder must exist. Returns the file, open for writing at its end.
pub fn write_atomic(path: &Path, mode: u32, data: &[u8]) -> io::Result<File> {
    with_reserve(path, || write_atomic_with(path, mode, |file| file.write_all(data)))
}

/// Does the same as [`save`], but does not wait for the disk: for what a reboot makes useless. A reader finds one of the files
/// while the machine runs.
pub fn write_atomic_nosync(path: &Path, mode: u32, data: &[u8]) -> io::Result<()> {
    with_reserve(path, || {
        let (temp, file) = write_temp(path, mode, |file| file.write_all(data))?;
        fs::rename(&temp, path).inspect_err(|_| drop(fs::remove_file(&temp)))?;
        file.unlock()
    })
}

/// Does the same as [`save`] with the content that `fill` writes, but without the reserve. Use it within [`spend`] if it must
/// work on a full disk. After an error, the old file is unchanged.
pub fn write_atomic_with(
    path: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<File> {
    let (temp, file) = write_temp(path, mode, write)?;
    record_step(&temp, Some(&temp));
    let result = file
        .sync_all()
        .inspect(|()| record_step(&temp, None))
        .and_then(|()| fs::rename(&temp, path));
    result.inspect_err(|_| drop(fs::remove_file(&temp)))?;
    record_step(path, None);
    sync_parent_dir(path)?;
    // Otherwise the next write would wait until the caller closes the file.
    file.unlock()?;
    Ok(file)
}

/// Writes the new content beside the file. The part is locked until it is renamed.
fn write_temp(
    path: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<(PathBuf, File)> {
    let temp = temp_path(path);
    let mut file = open_locked(&temp, mode)?;
    let result = file
        .set_len(0)
        .and_then(|()| file.set_permissions(Permissions::from_mode(mode)))
        .and_then(|()| write(&mut file));
    // A partial file only takes room.
    result.inspect_err(|_| drop(fs::remove_file(&temp)))?;
    Ok((temp, file))
}

/// Renames a file or folder, whose content must be synced, so that a power cut does not undo it. Both names must be on the same
/// file system.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    record_step(to, None);
    sync_parent_dir(to)?;
    if from.parent() == to.parent() { Ok(()) } else { sync_parent_dir(from) }
}

/// The temporary file. A crash may leave it, and the next write uses it again.
fn temp_path(path: &Path) -> PathBuf {
    let mut temp = OsString::from(path);
    temp.push(".part");
    temp.into()
}

/// Opens and locks the temporary file. Other threads and processes that replace the same file wait.
fn open_locked(temp: &Path, mode: u32) -> io::Result<File> {
    loop {
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(false).mode(mode).open(temp)?;
        file.lock()?;
        match fs::metadata(temp) {
            Ok(metadata) if metadata.ino() == file.metadata()?.ino() => return Ok(file),
            // The previous owner of the lock has renamed or removed the file.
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
        fs::write(temp_path(&path), "more than there is to write now").unwrap();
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
                        // Kept open, as by those who add to it.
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
