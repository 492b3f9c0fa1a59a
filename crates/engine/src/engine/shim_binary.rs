//! A protected copy of the shim's program.
//!
//! A process of a container can open the program that set it up, for example with a script whose interpreter is `/proc/self/exe`.
//! If this were the host's file, the container could change its mode and later its content. Therefore shims run a copy on a
//! read-only file system in memory, which is mounted nowhere. Each daemon makes one copy, which exists as long as a shim runs it.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, FsPickFlags, MountAttrFlags, fsconfig_create, fsconfig_reconfigure,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, fspick,
};

/// The copy's name, which the host's list of processes shows.
const NAME: &str = "swarmd-shim";

/// How long other processes may keep the copy open. Starting a process takes milliseconds.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(1);

/// A program that can run but not be changed.
#[derive(Debug)]
pub struct ShimBinary {
    file: OwnedFd,
}

impl ShimBinary {
    /// Copies the program at `path`.
    pub fn copy_from(path: &Path) -> io::Result<Self> {
        let mut source = File::open(path)?;
        let tmpfs = fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
        fsconfig_set_string(&tmpfs, "mode", "0700")?;
        fsconfig_create(&tmpfs)?;
        let attributes = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NODEV;
        let root = fsmount(&tmpfs, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        // Only root can read and run the copy, so that other users of a container cannot.
        let copy = openat(&root, NAME, flags, Mode::RUSR | Mode::XUSR)?;
        io::copy(&mut source, &mut File::from(copy))?;
        remount_read_only(&root)?;
        let file = openat(&root, NAME, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Self { file })
    }

    /// The path for child processes of this process.
    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }
}

/// Makes the file system read-only. This may have to wait, because processes that other threads are starting inherit the copy's
/// writable descriptor until they execute their own programs.
fn remount_read_only(root: &OwnedFd) -> io::Result<()> {
    let deadline = Instant::now() + BUSY_TIMEOUT;
    loop {
        // After a failure, the context cannot be used again.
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
    fn copy_is_executable_and_immutable() {
        // SAFETY: takes nothing and cannot fail.
        if unsafe { libc::geteuid() } != 0 {
            println!("skipped: needs root");
            return;
        }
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
    fn copy_succeeds_during_concurrent_forks() {
        // SAFETY: takes nothing and cannot fail.
        if unsafe { libc::geteuid() } != 0 {
            println!("skipped: needs root");
            return;
        }
        let original = Path::new("/bin/true");
        std::thread::scope(|scope| {
            let copies = scope.spawn(|| {
                for _ in 0..100 {
                    ShimBinary::copy_from(original).unwrap();
                }
            });
            while !copies.is_finished() {
                // SAFETY: the child only waits a little, as one does that is about to execute
                // something, and ends.
                match unsafe { nix::unistd::fork() }.unwrap() {
                    // SAFETY: both take a number and may be called after a fork.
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
