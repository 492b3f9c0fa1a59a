//! Advisory locks on files and folders, so that only one command at a time changes a lab. The kernel frees them when a process
//! ends.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

use crate::error::LabError;
use crate::layout::Layout;
use crate::progress::{Progress, Step};

/// A lock. It is freed when dropped.
#[derive(Debug)]
pub struct LockGuard(#[expect(dead_code, reason = "held for its drop")] Flock<File>);

/// Locks a file or folder. Calls `waiting` if another process has locked it. None if it does not exist, or was removed while
/// this waited.
pub(crate) fn acquire(path: &Path, on_wait: impl FnOnce()) -> Result<Option<LockGuard>, LabError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(LabError::on_path("open", path)(error)),
    };
    let inode = file.metadata().map_err(LabError::on_path("read", path))?.ino();
    let lock = match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => lock,
        Err((file, Errno::EWOULDBLOCK)) => {
            on_wait();
            Flock::lock(file, FlockArg::LockExclusive)
                .map_err(|(_, errno)| LabError::on_path("lock", path)(errno))?
        }
        Err((_, errno)) => return Err(LabError::on_path("lock", path)(errno)),
    };
    let is_current = std::fs::metadata(path).is_ok_and(|metadata| metadata.ino() == inode);
    Ok(is_current.then_some(LockGuard(lock)))
}

/// Locks a lab by its folder. None if the lab does not exist any more.
pub(crate) fn lock_lab(
    layout: &Layout,
    name: &str,
    progress: Progress<'_>,
) -> Result<Option<LockGuard>, LabError> {
    acquire(&layout.dir, || progress(Step::Waiting { lab: name.to_owned() }))
}
