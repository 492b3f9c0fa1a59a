//! A read-only copy of the shim binary.
//!
//! A container process can open the binary that set it up, for example through a script with
//! `/proc/self/exe` as its interpreter. If that were the host's file, the container could make it
//! writable and overwrite it. Shims therefore run from a copy on a read-only tmpfs that is not
//! attached to any mount point. Each daemon creates one copy, which exists as long as a shim is
//! running from it.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, FsPickFlags, MountAttrFlags, fsconfig_create, fsconfig_reconfigure,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, fspick,
};

/// File name of the copy, which appears in the host's process list.
const FILE_NAME: &str = "swarmd-shim";

/// Maximum time to wait for other processes to close the copy. Spawning a process takes
/// milliseconds.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between remount attempts.
const RETRY_DELAY: Duration = Duration::from_millis(1);

/// The shim that was installed when the daemon started. An upgrade replaces that file while the old
/// daemon still runs, and a newer shim need not understand an older daemon.
pub struct ShimSource {
    path: PathBuf,
    /// `None` if the file could not be opened. The first container then tries again.
    file: Option<File>,
    /// Created on first use, because it occupies memory.
    copy: Mutex<Option<Arc<ShimBinary>>>,
}

impl ShimSource {
    /// Opens the shim at `path`. Blocking.
    pub fn open(path: PathBuf) -> Self {
        Self { file: File::open(&path).ok(), path, copy: Mutex::default() }
    }

    /// Returns the copy. The first call performs blocking I/O.
    pub fn binary(&self) -> io::Result<Arc<ShimBinary>> {
        let mut copy = self.copy.lock();
        if let Some(binary) = &*copy {
            return Ok(binary.clone());
        }

        let path = self.file.as_ref().map_or_else(|| self.path.clone(), descriptor_path);
        Ok(copy.insert(Arc::new(ShimBinary::copy_from(&path)?)).clone())
    }
}

/// A binary that can be executed but not modified.
#[derive(Debug)]
pub struct ShimBinary {
    file: OwnedFd,
}

impl ShimBinary {
    /// Copies the binary at `path`.
    fn copy_from(path: &Path) -> io::Result<Self> {
        let mut source = File::open(path)?;

        let tmpfs = fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
        fsconfig_set_string(&tmpfs, "mode", "0700")?;
        fsconfig_create(&tmpfs)?;
        let attributes = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NODEV;
        let root = fsmount(&tmpfs, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?;

        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        // Restrict the copy to root so that other users in a container cannot read or execute it.
        let copy = openat(&root, FILE_NAME, flags, Mode::RUSR | Mode::XUSR)?;
        io::copy(&mut source, &mut File::from(copy))?;

        remount_read_only(&root)?;
        let file = openat(&root, FILE_NAME, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Self { file })
    }

    /// Returns a path to the copy that is valid in this process and its children.
    pub fn path(&self) -> PathBuf {
        descriptor_path(&self.file)
    }
}

fn descriptor_path(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Remounts the filesystem read-only. Retries while it is busy, because processes spawned by other
/// threads inherit the copy's writable descriptor until they call `exec`.
fn remount_read_only(root: &OwnedFd) -> io::Result<()> {
    let deadline = Instant::now() + BUSY_TIMEOUT;
    loop {
        // A filesystem context cannot be reused after a failure.
        let flags = FsPickFlags::FSPICK_EMPTY_PATH | FsPickFlags::FSPICK_CLOEXEC;
        let context = fspick(root, "", flags)?;
        fsconfig_set_flag(&context, "ro")?;
        match fsconfig_reconfigure(&context) {
            Err(Errno::BUSY) if Instant::now() < deadline => std::thread::sleep(RETRY_DELAY),
            result => return Ok(result?),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    use std::process::Command;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn copy_is_executable_and_immutable() {
        assert!(nix::unistd::geteuid().is_root(), "this test requires root");
        let original = Path::new("/bin/true");
        let binary = ShimBinary::copy_from(original).unwrap();
        let path = binary.path();
        assert!(Command::new(&path).status().unwrap().success());
        let assert_read_only =
            |error: io::Error| assert_eq!(error.raw_os_error(), Some(libc::EROFS));
        assert_read_only(File::options().write(true).open(&path).unwrap_err());
        assert_read_only(
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o0)).unwrap_err(),
        );
        assert_read_only(std::os::unix::fs::chown(&path, Some(1), None).unwrap_err());
        let (copy, host) =
            (std::fs::metadata(&path).unwrap(), std::fs::metadata(original).unwrap());
        assert_ne!((copy.dev(), copy.ino()), (host.dev(), host.ino()));
    }

    #[test]
    #[ignore = "needs root"]
    fn upgrade_does_not_replace_the_shim_of_a_running_daemon() {
        let dir = tempfile::tempdir().unwrap();
        let installed = dir.path().join("swarmd-shim");
        std::fs::write(&installed, "old").unwrap();
        let source = ShimSource::open(installed.clone());

        // Package managers rename the new file into place.
        let unpacked = dir.path().join("swarmd-shim.new");
        std::fs::write(&unpacked, "new").unwrap();
        std::fs::rename(&unpacked, &installed).unwrap();

        assert_eq!(std::fs::read_to_string(source.binary().unwrap().path()).unwrap(), "old");
    }

    #[test]
    #[ignore = "needs root"]
    fn copy_succeeds_during_concurrent_forks() {
        assert!(nix::unistd::geteuid().is_root(), "this test requires root");
        let original = Path::new("/bin/true");
        std::thread::scope(|scope| {
            let copies = scope.spawn(|| {
                for _ in 0..100 {
                    ShimBinary::copy_from(original).unwrap();
                }
            });
            while !copies.is_finished() {
                // SAFETY: the child only sleeps briefly, to simulate the time before `exec`, and
                // then exits.
                match unsafe { nix::unistd::fork() }.unwrap() {
                    // SAFETY: both functions take only an integer and may be called after `fork`.
                    nix::unistd::ForkResult::Child => unsafe {
                        libc::usleep(2000);
                        libc::_exit(0)
                    },
                    nix::unistd::ForkResult::Parent { child } => {
                        nix::sys::wait::waitpid(child, None).unwrap();
                    }
                }
            }
        });
    }
}
