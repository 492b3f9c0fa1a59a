//! Confinement of a helper process to the directories of its job.
//!
//! The root directory becomes a read-only tmpfs that contains only those directories, mounted so
//! that devices cannot be opened and, by default, symbolic links are not followed. A process may
//! remain root in order to preserve owners and extended attributes, and `syscalls` prevents any
//! other use of its capabilities.
#![forbid(unsafe_code)]

mod mounts;
mod programs;
mod syscalls;

use std::fs;
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{Gid, Uid, setgroups, setresgid, setresuid};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::mounts::{STAGING_ROOT, set_mount_flags, staged};

/// `MS_NOSYMFOLLOW`, which nix does not define.
const NO_SYMLINKS: MsFlags = MsFlags::from_bits_retain(256);
/// Files needed to resolve host names.
const RESOLVER_FILES: [&str; 2] = ["/etc/resolv.conf", "/etc/hosts"];

/// A directory that remains accessible.
#[derive(Debug)]
pub struct Directory {
    pub host_path: PathBuf,
    /// Part of `host_path` to mount, as for [`open_beneath`]. Empty selects all of it.
    pub subdirectory: PathBuf,
    /// Absolute path after confinement, with one component.
    pub path: &'static str,
    pub writable: bool,
}

/// A program that a process can run although it remains root. The program may need the C library,
/// but no other. It gets a `/tmp` in memory.
#[derive(Debug)]
pub struct Program {
    pub host_path: PathBuf,
    /// Absolute path after confinement.
    pub path: &'static str,
    /// The hostname that the program sees.
    pub hostname: String,
}

/// Closes all descriptors except the standard streams, because an inherited one could lead out of
/// the new root. Must be called before the process opens a file.
pub fn close_inherited_descriptors() -> io::Result<()> {
    let mut descriptors: Vec<RawFd> = Vec::new();
    for entry in fs::read_dir("/proc/self/fd")? {
        if let Ok(descriptor) = entry?.file_name().to_string_lossy().parse() {
            descriptors.push(descriptor);
        }
    }

    for descriptor in descriptors.into_iter().filter(|fd| *fd > libc::STDERR_FILENO) {
        // The descriptor of the listing is already closed.
        let _ = nix::unistd::close(descriptor);
    }
    Ok(())
}

/// The resources that a confined process can access. The default is none.
#[derive(Debug, Default)]
pub struct Confinement {
    pub directories: Vec<Directory>,
    /// Read-only files to create, with their contents.
    pub files: Vec<(PathBuf, Vec<u8>)>,
    /// Whether TCP and UDP clients can use the process's network namespace.
    pub allow_network: bool,
    /// Whether the process can enter the network namespaces that are passed to it. Requires root.
    pub allow_network_namespaces: bool,
    /// Whether the host's programs can be run. Requires `user`, and a PID namespace of the
    /// process's own.
    pub allow_programs: bool,
    /// The only program that can be run. The process must be the first of its PID namespace.
    pub program: Option<Program>,
    /// Whether symbolic links in `directories` are followed.
    pub follow_symlinks: bool,
    /// User and group ID to switch to. If `None`, the process remains root.
    pub user: Option<u32>,
}

impl Confinement {
    /// Confines the process, which must have only one thread.
    pub fn enter(&self) -> io::Result<()> {
        let network_files = if self.allow_network { read_network_files() } else { Vec::new() };

        let mut namespaces = CloneFlags::CLONE_NEWNS;
        namespaces.set(CloneFlags::CLONE_NEWNET, !self.allow_network);
        unshare(namespaces)?;
        if let Some(program) = &self.program {
            programs::isolate(program)?;
        }
        // Otherwise the following mounts could propagate to the host.
        set_mount_flags(Path::new("/"), MsFlags::MS_REC | MsFlags::MS_PRIVATE)?;

        self.stage_root(&network_files)?;
        switch_to_staged_root()?;

        // The filter comes last, because it forbids the calls above.
        if let Some(id) = self.user {
            switch_user(id)?;
        }
        syscalls::restrict(self).map_err(io::Error::other)
    }

    /// Builds the new root directory at [`STAGING_ROOT`] and makes it read-only.
    fn stage_root(&self, network_files: &[(PathBuf, Vec<u8>)]) -> io::Result<()> {
        mount(Some("tmpfs"), STAGING_ROOT, Some("tmpfs"), MsFlags::empty(), Some("mode=0755"))?;
        for (path, contents) in network_files.iter().chain(&self.files) {
            fs::write(staged(path)?, contents)?;
        }
        if self.allow_programs {
            programs::mount_all()?;
        }
        if let Some(program) = &self.program {
            programs::mount_one(program)?;
        }

        // All are opened first, because `bind` changes the working directory.
        let sources = self.directories.iter().map(open_source).collect::<io::Result<Vec<_>>>()?;
        for (directory, source) in self.directories.iter().zip(sources) {
            self.bind(directory, source)?;
        }

        self.restrict(Path::new(STAGING_ROOT), false)
    }

    fn bind(&self, directory: &Directory, source: OwnedFd) -> io::Result<()> {
        let target = staged(Path::new(directory.path))?;
        fs::create_dir_all(&target)?;

        // Mount the directory that was opened. Its path could lead to another one by now.
        rustix::process::fchdir(source)?;
        // Not recursive: filesystems mounted below the directory are not part of it.
        mount(Some("."), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        self.restrict(&target, directory.writable)
    }

    fn restrict(&self, mount_point: &Path, writable: bool) -> io::Result<()> {
        let mut flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
        flags.set(NO_SYMLINKS, !self.follow_symlinks);
        flags.set(MsFlags::MS_RDONLY, !writable);
        set_mount_flags(mount_point, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | flags)
    }
}

/// Makes [`STAGING_ROOT`] the root directory and detaches the host's filesystems.
fn switch_to_staged_root() -> io::Result<()> {
    // With "." for both arguments, `pivot_root` mounts the old root on top of the new one, so it
    // needs no directory for it. The unmount then removes the old root.
    std::env::set_current_dir(STAGING_ROOT)?;
    nix::unistd::pivot_root(".", ".")?;
    umount2(".", MntFlags::MNT_DETACH)?;
    std::env::set_current_dir("/")
}

fn switch_user(id: u32) -> nix::Result<()> {
    let uid = Uid::from_raw(id);
    let gid = Gid::from_raw(id);
    setgroups(&[])?;
    setresgid(gid, gid, gid)?;
    setresuid(uid, uid, uid)?;

    // Changing the user applies `fs.suid_dumpable`, which may allow core dumps.
    nix::sys::prctl::set_dumpable(false)
}

/// Returns the file with the system's trusted certificates, which rustls finds in the same way. It is
/// also available to a confined process that may use the network.
pub fn ca_bundle() -> Option<PathBuf> {
    openssl_probe::probe().cert_file
}

fn read_network_files() -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    for path in RESOLVER_FILES.map(PathBuf::from).into_iter().chain(ca_bundle()) {
        if let Ok(contents) = fs::read(&path) {
            files.push((path, contents));
        }
    }
    files
}

/// Opens the directory `relative` in `base`, and optionally creates it. Symbolic links in
/// `relative` are rejected, because other nodes can write to a shared backup target.
pub fn open_beneath(base: &Path, relative: &Path, create: bool) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mut dir = rustix::fs::open(base, flags, Mode::empty())?;

    for name in relative {
        if name == ".." || name == "/" {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        if create {
            match rustix::fs::mkdirat(&dir, name, Mode::from_raw_mode(0o777)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
        }
        dir = rustix::fs::openat(&dir, name, flags | OFlags::NOFOLLOW, Mode::empty())?;
    }
    Ok(dir)
}

fn open_source(directory: &Directory) -> io::Result<OwnedFd> {
    let Directory { host_path, subdirectory, .. } = directory;
    open_beneath(host_path, subdirectory, false)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", host_path.display())))
}
