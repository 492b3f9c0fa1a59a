//! The host side of a plugin's propagated mount: a directory that is bind-mounted on itself with
//! shared propagation, so that it does not depend on the propagation of the state directory. All
//! functions block.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/plugin/manager_linux.go>.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};
use swarm_disk::mounts::{self, Mount};

const DETACH: UnmountFlags = UnmountFlags::DETACH.union(UnmountFlags::NOFOLLOW);
/// Maximum number of mounts that are detached from the directory itself. The plugin can stack
/// mounts on it.
const MAX_STACKED_MOUNTS: usize = 1024;

/// Prepares `dir` for a new plugin process. Mounts left by a process that crashed are kept, except
/// for FUSE mounts, which lost their server and would prevent the plugin from mounting the volume
/// again.
pub fn prepare(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let dir = dir.canonicalize()?;
    let mut mounts = mounts::list()?;
    mounts.retain(|mount| mount.path.starts_with(&dir));

    for mount in mounts.iter().rev().filter(|mount| is_fuse(mount) && mount.path != dir) {
        match unmount(&mount.path, DETACH) {
            // The mount is hidden by another mount.
            Ok(()) | Err(Errno::INVAL | Errno::NOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }

    if !mounts.iter().any(|mount| mount.path == dir) {
        mount_bind(&dir, &dir)?;
    }

    // Leave the peer group of the parent mount, so that submounts exist only below this mount.
    mount_change(&dir, MountPropagationFlags::PRIVATE)?;
    Ok(mount_change(&dir, MountPropagationFlags::SHARED)?)
}

/// Detaches `dir` and all mounts below it. Containers keep the mounts that they already have.
pub fn detach(dir: &Path) -> io::Result<()> {
    for _ in 0..MAX_STACKED_MOUNTS {
        match unmount(dir, DETACH) {
            Ok(()) => {}
            Err(Errno::INVAL | Errno::NOENT) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
    Err(io::Error::other(format!("more than {MAX_STACKED_MOUNTS} mounts are stacked")))
}

/// Removes the detached directory `dir` if it contains only empty mount points. Never deletes a
/// file.
pub fn remove_if_empty(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        // An entry that remains causes the removal of `dir` to fail.
        let _ = fs::remove_dir(entry?.path());
    }
    fs::remove_dir(dir)
}

fn is_fuse(mount: &Mount) -> bool {
    mount.filesystem == "fuse" || mount.filesystem.starts_with("fuse.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_keeps_files() {
        let dir = tempfile::tempdir().unwrap();
        let [empty, volume] = ["empty", "volume"].map(|name| dir.path().join(name));
        [&empty, &volume].into_iter().for_each(|path| fs::create_dir(path).unwrap());
        fs::write(volume.join("data"), "1").unwrap();
        assert!(remove_if_empty(dir.path()).is_err());
        assert!(volume.join("data").exists() && !empty.exists());
    }
}
