//! Reserve file that preallocates disk space. Writes that must succeed on a full disk shrink the
//! file in steps, and the file is restored once space is available again.
//!
//! The file length is the only state, so all processes on the node can share the reserve.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate};
use rustix::io::Errno;

use crate::{DiskSpace, Level, MIB, is_full};

/// File name of the reserve.
pub const FILE: &str = "reserve";

/// The reserve size is the disk size divided by this value, capped at [`MAX_SIZE`].
const SIZE_DIVISOR: u64 = 64;
/// Maximum reserve size in bytes, enough for thousands of small state files and keys.
const MAX_SIZE: u64 = 32 * MIB;
/// Number of steps in which the reserve is released.
const RELEASE_STEPS: u64 = 8;

/// Restores the reserve in `dir` to its full size if enough disk space is available.
pub fn refill(dir: &Path) -> io::Result<()> {
    let space = DiskSpace::measure(dir)?;
    let path = dir.join(FILE);

    // A copied file may be sparse, so its length can exceed its allocated size.
    let allocated = path.metadata().map_or(0, |file| file.len().min(file.blocks() * 512));
    let missing = full_size(&space).saturating_sub(allocated);
    if missing == 0 || space.level() >= Level::Critical || space.free_bytes < 4 * missing {
        return Ok(());
    }

    let mut file = OpenOptions::new().create(true).append(true).open(&path)?;
    let result = match fallocate(&file, FallocateFlags::empty(), allocated, missing) {
        // The filesystem does not support `fallocate`; allocate by writing zeros instead.
        Err(Errno::OPNOTSUPP) => write_zeros(&mut file, missing),
        result => result.map_err(io::Error::from),
    };
    if result.is_err() {
        // A failed attempt may have extended the file without allocating space.
        let _ = file.set_len(allocated);
    }
    result
}

/// Returns the size of a full reserve on a disk, in bytes.
fn full_size(space: &DiskSpace) -> u64 {
    (space.total_bytes / SIZE_DIVISOR).min(MAX_SIZE)
}

fn write_zeros(file: &mut File, mut bytes: u64) -> io::Result<()> {
    let zeros = vec![0; MIB as usize];
    while bytes > 0 {
        let len = bytes.min(MIB);
        file.write_all(&zeros[..len as usize])?;
        bytes -= len;
    }
    file.sync_all()
}

/// Calls `write`, which creates or replaces a file on the same filesystem as `path`. If the disk is
/// full, shrinks the reserve and retries until the reserve is exhausted.
pub fn with_reserved_space<T>(
    path: &Path,
    mut write: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    loop {
        let error = match write() {
            Err(error) if is_full(&error) => error,
            result => return result,
        };

        let has_released =
            find_reserve(path).is_some_and(|reserve| release_step(&reserve).unwrap_or(false));
        if !has_released {
            return Err(error);
        }
    }
}

/// Returns the number of bytes that can be written at `path`, including reserved space.
pub fn writable_bytes(path: &Path) -> io::Result<u64> {
    let reserve = find_reserve(path).and_then(|reserve| reserve.metadata().ok());
    let reserved_bytes = reserve.map_or(0, |metadata| metadata.len());
    Ok(DiskSpace::measure(path)?.free_bytes.saturating_add(reserved_bytes))
}

/// Returns the error with which the filesystem of `dir` rejects writes, as most do after an I/O
/// error. A missing directory and a full disk are no such fault. Fails if the check itself cannot
/// run, for example for lack of file descriptors.
pub fn find_write_fault(dir: &Path) -> io::Result<Option<io::Error>> {
    // statvfs(3) is not enough: ext4 and XFS shut down without setting the read-only flag. Opening
    // the reserve is preferred, because it writes nothing.
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let opened = match find_reserve(dir) {
        Some(reserve) => rustix::fs::open(reserve, flags | OFlags::NOFOLLOW, Mode::empty()),
        None => rustix::fs::open(dir, flags | OFlags::TMPFILE, Mode::empty()),
    };

    match opened {
        // A read-only filesystem is reported before missing support for `O_TMPFILE`.
        Ok(_) | Err(Errno::NOENT | Errno::NOSPC | Errno::DQUOT | Errno::OPNOTSUPP) => Ok(None),
        Err(fault @ (Errno::ROFS | Errno::IO | Errno::UCLEAN)) => Ok(Some(fault.into())),
        Err(error) => Err(error.into()),
    }
}

/// Finds the nearest reserve file in the ancestors of `path` on the same filesystem.
fn find_reserve(path: &Path) -> Option<PathBuf> {
    // For a relative path, the current directory may be the only existing ancestor.
    let existing =
        path.ancestors().chain([Path::new(".")]).find_map(|path| path.canonicalize().ok())?;
    let device = existing.metadata().ok()?.dev();

    existing.ancestors().map(|dir| dir.join(FILE)).find(|candidate| {
        candidate.metadata().is_ok_and(|file| file.is_file() && file.dev() == device)
    })
}

/// Shrinks the reserve by one step. Returns `false` if it was already empty.
fn release_step(reserve: &Path) -> io::Result<bool> {
    let file = OpenOptions::new().write(true).open(reserve)?;
    let length = file.metadata()?.len();

    let step = (full_size(&DiskSpace::measure(reserve)?) / RELEASE_STEPS).max(1);
    file.set_len(length.saturating_sub(step))?;
    Ok(length > 0)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn write_on_full_disk_releases_reserved_space() {
        let dir = tempfile::tempdir().unwrap();
        let (reserve, subdir) = (dir.path().join(FILE), dir.path().join("a/b"));
        refill(dir.path()).unwrap();
        let full = reserve.metadata().unwrap();
        assert!(
            full.len() > 0 && full.blocks() * 512 >= full.len(),
            "reserve should not be sparse"
        );
        fs::create_dir_all(&subdir).unwrap();
        let mut failures = 2;
        let write = || match failures {
            0 => Ok("done"),
            _ => {
                failures -= 1;
                Err(io::Error::from(io::ErrorKind::StorageFull))
            }
        };
        assert_eq!(with_reserved_space(&subdir.join("new"), write).unwrap(), "done");
        let remaining = reserve.metadata().unwrap().len();
        assert_eq!(remaining, full.len() - 2 * (full.len() / RELEASE_STEPS));
        refill(dir.path()).unwrap();
        assert_eq!(reserve.metadata().unwrap().len(), full.len());
    }

    #[test]
    fn check_that_cannot_run_is_not_a_healthy_disk() {
        let dir = tempfile::tempdir().unwrap();
        assert!(find_write_fault(dir.path()).unwrap().is_none());
        assert!(find_write_fault(&dir.path().join("missing")).unwrap().is_none());

        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        find_write_fault(&file).unwrap_err();
    }

    #[test]
    fn only_disk_full_errors_consume_reserve() {
        let dir = tempfile::tempdir().unwrap();
        let full = || Err::<(), _>(io::Error::from(io::ErrorKind::StorageFull));
        assert!(is_full(&with_reserved_space(dir.path(), full).unwrap_err()));
        refill(dir.path()).unwrap();
        let before = dir.path().join(FILE).metadata().unwrap().len();
        let denied = || Err::<(), _>(io::Error::from(io::ErrorKind::PermissionDenied));
        with_reserved_space(dir.path(), denied).unwrap_err();
        assert_eq!(dir.path().join(FILE).metadata().unwrap().len(), before);
        with_reserved_space(dir.path(), full).unwrap_err();
        assert_eq!(
            dir.path().join(FILE).metadata().unwrap().len(),
            0,
            "reserve should be exhausted"
        );
    }
}
