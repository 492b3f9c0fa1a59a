//! Confinement of the process and of `git`.
//!
//! A checkout is a size-limited tmpfs. Either the daemon provides it, or it exists only in the mount
//! namespace of this process and disappears with it. A child process fills it. Only that child
//! receives the credentials and has network access.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use nix::sys::stat::{Mode, umask};
use nix::unistd::alarm;
use swarm_confine::{Confinement, Directory};
use swarm_git::PROGRAM;
use swarm_git::limits::{self, USER_ID};

/// Location of the destination of a clone.
pub(crate) const CLONE_DIR: &str = "/clone";
/// Location of the tmpfs in the child process.
pub(crate) const WORK_DIR: &str = "/scratch";
/// Directory of the commit's files in the tmpfs.
pub(crate) const TREE_DIR: &str = "tree";
/// Location of the commit's files during the conversion.
pub const CHECKOUT_DIR: &str = "/checkout";
/// Directory of the files' digests in the tmpfs.
pub(crate) const DIGESTS_SUBDIR: &str = "digests";
/// Location of that directory during the conversion.
pub const DIGESTS_DIR: &str = "/digests";
/// Mount point of the tmpfs before confinement. It exists on every host, and neither process needs
/// its contents.
const TMPFS_MOUNT_POINT: &str = "/sys";
/// Time after the daemon's timeout at which the process exits automatically, in case the daemon was
/// killed.
const GRACE_SECONDS: u32 = 10;

/// The filesystem on which `git` works.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Tmpfs<'a> {
    New {
        bytes: u64,
    },
    /// A mount of the daemon.
    Existing(&'a Path),
}

/// Applies the settings that all subcommands share.
pub fn prepare(cpu_seconds: u64) -> io::Result<()> {
    swarm_confine::close_inherited_descriptors()?;
    umask(Mode::from_bits_truncate(0o022));
    // If the host runs out of memory, kill this process rather than the daemon or a container.
    fs::write("/proc/self/oom_score_adj", "1000")?;
    limits::apply(cpu_seconds)
}

/// Confines the process to an empty directory, without network access.
pub fn enter_empty() -> io::Result<()> {
    enter(Confinement::default())
}

/// Confines the process to the files of the commit, read-only and without network access. It can
/// write only to [`DIGESTS_DIR`].
pub fn enter_checkout() -> io::Result<()> {
    let directories =
        vec![tmpfs(TREE_DIR, CHECKOUT_DIR, false), tmpfs(DIGESTS_SUBDIR, DIGESTS_DIR, true)];
    enter(Confinement { directories, ..Confinement::default() })?;
    std::env::set_current_dir(CHECKOUT_DIR)
}

/// Confines the process to the destination of a clone. It remains root, but cannot follow links.
pub(crate) fn enter_clone_as_root(destination: &Path) -> io::Result<()> {
    Confinement { directories: vec![clone_directory(destination)], ..Confinement::default() }
        .enter()
}

/// Confines the child process to the tmpfs, the system's programs and the destination of a clone.
pub(crate) fn enter_git(destination: Option<&Path>) -> io::Result<()> {
    let mut directories = vec![tmpfs("", WORK_DIR, true)];
    directories.extend(destination.map(clone_directory));

    let files = [
        // `ssh` requires an entry for its user.
        ("/etc/passwd", format!("git:x:{USER_ID}:{USER_ID}::{WORK_DIR}:/bin/sh\n")),
        ("/etc/nsswitch.conf", "passwd: files\nhosts: files dns\n".to_owned()),
    ];
    enter(Confinement {
        directories,
        files: files.map(|(path, text)| (PathBuf::from(path), text.into_bytes())).into(),
        allow_network: true,
        allow_programs: true,
        ..Confinement::default()
    })?;

    // Set last, because a change of the user clears it.
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
    std::env::set_current_dir(WORK_DIR)
}

/// Mounts the tmpfs and runs the child process, which serves one request.
pub(crate) fn run_git_process(
    args: &[&OsStr],
    filesystem: Tmpfs<'_>,
    timeout: Duration,
) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;

    match filesystem {
        Tmpfs::New { bytes } => {
            let options = limits::tmpfs_options(bytes);
            mount(
                Some("tmpfs"),
                TMPFS_MOUNT_POINT,
                Some("tmpfs"),
                MsFlags::empty(),
                Some(&*options),
            )?;
        }
        Tmpfs::Existing(path) => {
            mount(Some(path), TMPFS_MOUNT_POINT, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        }
    }

    alarm::set(timeout.as_secs() as u32 + GRACE_SECONDS);

    let mut child = Command::new("/proc/self/exe");
    child.arg0(PROGRAM).args(args);

    // The child is the first process of a PID namespace, so its exit kills all others. A thread
    // that has unshared the namespace cannot create threads, so the main thread must not be the
    // one.
    let parent = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWIPC)?;
        child.status()
    });
    let status = parent.join().map_err(|_| io::Error::other("failed to start git"))??;
    alarm::cancel();

    if status.success() { Ok(()) } else { Err(io::Error::other(format!("git failed ({status})"))) }
}

fn clone_directory(destination: &Path) -> Directory {
    Directory {
        host_path: destination.to_owned(),
        subdirectory: PathBuf::new(),
        path: CLONE_DIR,
        writable: true,
    }
}

fn tmpfs(subdirectory: &str, path: &'static str, writable: bool) -> Directory {
    Directory {
        host_path: TMPFS_MOUNT_POINT.into(),
        subdirectory: subdirectory.into(),
        path,
        writable,
    }
}

fn enter(confinement: Confinement) -> io::Result<()> {
    // Links within a repository are common, and the root directory contains nothing that the
    // repository may not read.
    let confinement = Confinement { user: Some(USER_ID), follow_symlinks: true, ..confinement };
    confinement
        .enter()
        .map_err(|error| io::Error::other(format!("failed to confine the process: {error}")))
}
