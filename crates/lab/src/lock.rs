//! Advisory file locks that serialize changes to a lab. The kernel releases them when the process
//! exits.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

use crate::error::LabError;
use crate::layout::Layout;
use crate::progress::{ProgressCallback, ProgressEvent};

/// An exclusive lock, released on drop.
#[derive(Debug)]
pub struct LockGuard(#[expect(dead_code, reason = "releases the lock on drop")] Flock<File>);

/// Locks a file or directory, calling `on_wait` first if another process holds the lock. Returns
/// `None` if the path does not exist or was removed while waiting.
pub(crate) fn acquire(path: &Path, on_wait: impl FnOnce()) -> Result<Option<LockGuard>, LabError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(LabError::with_path("open", path)(error)),
    };
    let inode = file.metadata().map_err(LabError::with_path("read", path))?.ino();

    let lock = match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => lock,
        Err((file, Errno::EWOULDBLOCK)) => {
            on_wait();
            Flock::lock(file, FlockArg::LockExclusive)
                .map_err(|(_, errno)| LabError::with_path("lock", path)(errno))?
        }
        Err((_, errno)) => return Err(LabError::with_path("lock", path)(errno)),
    };

    // While this call waited, the previous holder may have removed the lab, and another command may
    // have recreated it. A lock on the old inode would then exclude no other command.
    let is_current = std::fs::metadata(path).is_ok_and(|metadata| metadata.ino() == inode);
    Ok(is_current.then_some(LockGuard(lock)))
}

/// Locks a lab's directory. Returns `None` if the lab no longer exists.
pub(crate) fn lock_lab(
    layout: &Layout,
    name: &str,
    progress: ProgressCallback<'_>,
) -> Result<Option<LockGuard>, LabError> {
    acquire(&layout.dir, || progress(ProgressEvent::Waiting { lab: name.to_owned() }))
}
