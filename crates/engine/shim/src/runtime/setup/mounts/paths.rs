//! Path resolution beneath a container's root, and validation of mount targets.
//!
//! All paths are those that the container sees, and no lookup can leave its root. The functions
//! differ in how they treat a symlink:
//!
//! - [`open_no_symlinks`] and [`open_or_create_dir`] never return a symlink's target. They are for
//!   fixed paths such as `/dev`, which an image must not redirect.
//! - [`open_following_symlinks`], [`create`] and [`resolve_path`] follow symlinks within the root.
//!   They are for paths that the user chose.
//!
//! Following symlinks safely with `pathrs` takes many system calls, so the second group first tries
//! a single `openat2`, which suffices if the path has no symlink.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use pathrs::Root;
use pathrs::error::ErrorKind;
use pathrs::flags::OpenFlags;
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, fstat, mkdirat, mknodat, openat2};
use rustix::io::Errno;

use super::MountError;
use crate::error::Context;
use crate::inode::descriptor_path;
use crate::path::clean_path;

/// Mount points that every container has.
const SYSTEM_DIRS: &[&str] = &["/dev", "/proc", "/sys"];
/// Files in `/dev` that the shim opens or that applications depend on.
const RESERVED_DEVICES: &[&str] =
    &["console", "full", "null", "pts/ptmx", "random", "tty", "urandom", "zero"];
/// The informational files in `/proc` that a mount may replace, as lxcfs does.
const OVERRIDABLE_PROC_FILES: &[&str] = &[
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/slabinfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/uptime",
];

/// Maximum number of symlinks in a path, as in the kernel.
const MAX_SYMLINKS: usize = 40;

const DIRECTORY_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o644;

/// The kind of a mount point. A directory can be mounted only on a directory, and any other file
/// only on a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    Directory,
    File,
}

impl FileKind {
    /// Returns the kind of an open file.
    pub fn of(file: &impl AsFd) -> Self {
        if is_directory(file) { Self::Directory } else { Self::File }
    }

    /// Returns the name for error messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Directory => "directory",
            Self::File => "file",
        }
    }
}

/// Error from [`create`].
#[derive(Debug, thiserror::Error)]
#[error("{}", describe(.0))]
pub struct CreateError(#[from] pathrs::error::Error);

/// Rejects a mount target that would replace the root, `/dev`, a default device, or a part of
/// `/proc` that the shim or the confinement relies on. `path` must contain no symlinks.
pub fn check_target(path: &Path) -> Result<(), MountError> {
    if path == Path::new("/") {
        return Err(MountError::TargetIsRoot);
    }

    let in_proc = path.starts_with("/proc") && !is_overridable_proc_file(path);
    let is_device = RESERVED_DEVICES.iter().any(|name| path == Path::new("/dev").join(name));
    if in_proc || path == Path::new("/dev") || is_device {
        return Err(MountError::ReservedTarget(path.to_owned()));
    }
    Ok(())
}

fn is_overridable_proc_file(path: &Path) -> bool {
    // `/proc/net/dev` may be replaced too. `/proc/net` is a symlink into the directory of the
    // calling process, so this is its resolved path.
    let network_statistics = format!("/proc/{}/net/dev", std::process::id());
    path == Path::new(&network_statistics)
        || OVERRIDABLE_PROC_FILES.iter().any(|file| path == Path::new(file))
}

/// Rejects an image in which `/dev`, `/proc` or `/sys` is not a directory.
pub fn check_image(root: &Root) -> Result<(), MountError> {
    for path in SYSTEM_DIRS {
        if root.resolve_nofollow(path).is_ok_and(|fd| !is_directory(&fd)) {
            return Err(MountError::InvalidSystemDir(path));
        }
    }
    Ok(())
}

/// Returns whether an open file is a directory. Returns `false` if `fstat` fails.
pub fn is_directory(file: &impl AsFd) -> bool {
    fstat(file).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Directory)
}

/// Opens `path` with `O_PATH`. Returns `None` if it is missing or contains a symlink.
pub fn open_no_symlinks(root: &Root, path: &Path) -> io::Result<Option<OwnedFd>> {
    match openat_no_symlinks(root, path) {
        Ok(fd) => Ok(Some(fd)),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Opens `path` beneath `dir` with `O_PATH`. Fails with `ELOOP` at the first symlink.
fn openat_no_symlinks(dir: impl AsFd, path: &Path) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
    openat2(dir, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)
}

/// Opens `path` with `O_PATH`, and follows symlinks within the container. Returns `None` if it
/// cannot be opened.
pub fn open_following_symlinks(root: &Root, path: &Path) -> Option<OwnedFd> {
    match openat_no_symlinks(root, path) {
        Ok(fd) => Some(fd),
        // A component before the first symlink is missing, so following symlinks would not help.
        Err(Errno::NOENT) => None,
        Err(_) => root.resolve(path).ok().map(OwnedFd::from),
    }
}

/// Like [`open_no_symlinks`], but creates a missing directory, and fails for a symlink.
pub fn open_or_create_dir(root: &Root, path: &Path) -> io::Result<OwnedFd> {
    if let Some(fd) = open_no_symlinks(root, path)? {
        return Ok(fd);
    }

    // `create` follows symlinks, so discard its descriptor and open the path again without them.
    create(root, path, FileKind::Directory).map_err(io::Error::other)?;
    open_no_symlinks(root, path)?.ok_or_else(|| io::Error::other("the path contains a symlink"))
}

/// Creates a directory or an empty file, and its parents. Returns an `O_PATH` file descriptor for
/// it.
pub fn create(root: &Root, path: &Path, kind: FileKind) -> Result<OwnedFd, CreateError> {
    if let Some(fd) = create_in_parent(root, path, kind) {
        return Ok(fd);
    }

    // A parent is missing or a symlink. For any other failure, the calls below report the error.
    let directory_mode = fs::Permissions::from_mode(DIRECTORY_MODE);
    if kind == FileKind::Directory {
        return Ok(root.mkdir_all(path, &directory_mode)?.into());
    }

    let flags =
        OpenFlags::O_CREAT | OpenFlags::O_EXCL | OpenFlags::O_NOFOLLOW | OpenFlags::O_CLOEXEC;
    root.mkdir_all(path.parent().unwrap_or(Path::new("/")), &directory_mode)?;
    root.create_file(path, flags, &fs::Permissions::from_mode(FILE_MODE))?;
    Ok(root.resolve(path)?.into())
}

/// The common case of [`create`], in which the parent exists and its path contains no symlinks. It
/// takes 4 system calls, whereas pathrs takes about 60 to reopen a directory through procfs.
fn create_in_parent(root: &Root, path: &Path, kind: FileKind) -> Option<OwnedFd> {
    let parent = openat_no_symlinks(root, path.parent()?).ok()?;
    let name = Path::new(path.file_name()?);

    // Neither call follows a symlink at `name`.
    match kind {
        FileKind::Directory => mkdirat(&parent, name, Mode::from_raw_mode(DIRECTORY_MODE)).ok()?,
        FileKind::File => {
            let mode = Mode::from_raw_mode(FILE_MODE);
            let no_device = 0;
            mknodat(&parent, name, FileType::RegularFile, mode, no_device).ok()?;
        }
    }
    openat_no_symlinks(&parent, name).ok()
}

/// Resolves the symlinks in a path within the container. Missing trailing components are kept.
/// Magic links in `/proc` are not followed.
///
/// Dangling symlinks are followed too. For example, many images link `/etc/resolv.conf` to a file
/// that does not exist, and the result is then the path of that file.
pub fn resolve_path(root: &Root, path: &Path) -> Result<PathBuf, MountError> {
    // In the common case, the existing part of the path contains no symlink.
    let mut path = clean_path(path);
    if matches!(openat_no_symlinks(root, &path), Ok(_) | Err(Errno::NOENT)) {
        return Ok(path);
    }

    // Each round resolves as much of the path as exists, and then one dangling symlink.
    for _ in 0..MAX_SYMLINKS {
        let (existing, missing) = split_existing(root, &path)?;
        match follow_dangling_symlink(root, &existing, &missing) {
            Some(redirected) => path = redirected,
            // Unlike `join`, this adds no trailing slash if `missing` is empty.
            None => return Ok(existing.components().chain(missing.components()).collect()),
        }
    }
    Ok(path)
}

/// If the first component of `missing` is a symlink in the directory `existing`, returns the whole
/// path with that component replaced by the symlink's target.
fn follow_dangling_symlink(root: &Root, existing: &Path, missing: &Path) -> Option<PathBuf> {
    // A symlink in `/proc` that could not be resolved may be a magic link, such as `/proc/1/root`.
    if existing.starts_with("/proc") {
        return None;
    }

    let mut components = missing.components();
    let name = components.next()?;
    let rest = components.as_path();

    let target = root.readlink(existing.join(name)).ok()?;
    Some(clean_path(existing.join(target).join(rest)))
}

/// Splits a path into its existing prefix, with symlinks resolved, and the remainder.
fn split_existing(root: &Root, path: &Path) -> Result<(PathBuf, PathBuf), MountError> {
    for existing in path.ancestors() {
        if let Ok(fd) = root.resolve(existing) {
            let missing = path.strip_prefix(existing).unwrap_or(Path::new(""));
            return Ok((container_path(root, &fd)?, missing.to_owned()));
        }
    }
    Err(MountError::Unresolvable(path.to_owned()))
}

/// Returns the path of an open file within the container.
pub fn container_path(root: &Root, fd: &impl AsFd) -> Result<PathBuf, MountError> {
    // procfs reports both paths as this process sees them, from outside of the container's root.
    let root_path =
        fs::read_link(descriptor_path(root)).context("failed to resolve container path")?;
    let path = fs::read_link(descriptor_path(fd)).context("failed to resolve container path")?;

    match path.strip_prefix(&root_path) {
        Ok(relative) => Ok(Path::new("/").join(relative)),
        Err(_) => Err(MountError::OutsideRoot(path)),
    }
}

/// Returns the OS error description without the path.
fn describe(error: &pathrs::error::Error) -> String {
    match error.kind() {
        ErrorKind::OsError(Some(number)) => {
            nix::errno::Errno::from_raw(number).desc().to_lowercase()
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn reserved_targets_are_rejected() {
        let check = |path: &str| check_target(Path::new(path));
        for allowed in ["/data", "/device", "/dev/shm", "/dev/net/null", "/sys", "/proc/cpuinfo"] {
            check(allowed).unwrap();
        }
        for rejected in ["/", "/dev", "/dev/null", "/proc", "/proc/sys", "/proc/1/attr"] {
            assert!(check(rejected).is_err(), "{rejected}");
        }
    }

    #[test]
    fn resolves_symlinks_within_root() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("dev")).unwrap();
        symlink("/dev", dir.path().join("data")).unwrap();
        symlink("../../..", dir.path().join("up")).unwrap();
        let root = Root::open(dir.path()).unwrap();
        let resolve = |path: &str| resolve_path(&root, Path::new(path)).unwrap();
        assert_eq!(resolve("/data/new/one"), Path::new("/dev/new/one"));
        assert_eq!(resolve("/up"), Path::new("/"));
        assert_eq!(resolve("/x/../data/."), Path::new("/dev"));
        fs::create_dir(dir.path().join("etc")).unwrap();
        symlink("../run/dns/conf", dir.path().join("etc/conf")).unwrap();
        assert_eq!(resolve("/etc/conf"), Path::new("/run/dns/conf"));
        symlink("loop", dir.path().join("loop")).unwrap();
        assert_eq!(resolve("/loop/x"), Path::new("/loop/x"));
    }

    #[test]
    fn creates_mount_points_only_within_root() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        symlink(outside.path(), dir.path().join("parent")).unwrap();
        symlink(outside.path().join("file"), dir.path().join("dangling")).unwrap();
        let root = Root::open(dir.path()).unwrap();
        let directory = FileKind::Directory;
        let file = FileKind::File;
        for (path, kind) in [("/a", directory), ("/a/file", file), ("/b/c/file", file)] {
            let fd = create(&root, Path::new(path), kind).unwrap();
            assert_eq!(is_directory(&fd), kind == directory, "{path}");
            assert_eq!(container_path(&root, &fd).unwrap(), Path::new(path));
        }
        for (path, kind) in [("/parent/new", directory), ("/parent/new", file), ("/dangling", file)]
        {
            assert!(create(&root, Path::new(path), kind).is_err(), "{path}");
        }
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }

    #[test]
    fn rejects_image_with_symlinked_system_dir() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(dir.path()).unwrap();
        check_image(&root).unwrap();
        symlink("/tmp", dir.path().join("dev")).unwrap();
        let expected = "/dev in the image must be a directory";
        assert_eq!(check_image(&root).unwrap_err().to_string(), expected);
    }
}
