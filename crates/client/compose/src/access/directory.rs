//! Access that is confined to one directory, such as the checkout of an untrusted repository.
//!
//! Paths are resolved one component at a time on file descriptors, and the kernel never follows a
//! symbolic link or `..`. `RESOLVE_BENEATH` would not be sufficient, because it follows links into
//! `.git`.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};

use super::{FileAccess, directory_error, not_regular_error, read_limited};

/// Maximum number of components resolved for one path, including those of link targets. Also bounds
/// the open descriptors.
const MAX_COMPONENTS: usize = 256;

/// The files beneath a directory, except `.git`. Paths are relative to the directory and cannot
/// leave it.
#[derive(Debug)]
pub struct ConfinedDirectory {
    fd: OwnedFd,
    path: PathBuf,
}

/// A path without symbolic links.
#[derive(Default)]
struct Resolved {
    /// The directories below the root, outermost first.
    directories: Vec<(OsString, OwnedFd)>,
    /// The last component, unless it is a directory.
    file: Option<OsString>,
}

impl ConfinedDirectory {
    /// Opens the directory at `path`.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = rustix::fs::open(path, flags, Mode::empty())?;
        Ok(Self { fd, path: std::path::absolute(path)? })
    }

    fn resolve(&self, path: &Path) -> io::Result<Resolved> {
        if path.starts_with("~") {
            return Err(outside_error());
        }
        let mut resolved = Resolved::default();
        let mut pending = Vec::new();
        push_components(&mut pending, path)?;

        for _ in 0..MAX_COMPONENTS {
            let Some(name) = pending.pop() else { return Ok(resolved) };
            if resolved.file.is_some() {
                return Err(io::ErrorKind::NotADirectory.into());
            }
            if let Some(target) = self.enter(&mut resolved, name)? {
                push_components(&mut pending, &target)?;
            }
        }

        Err(too_deep_error())
    }

    /// Appends the component `name` to `resolved`. If it is a symbolic link, returns its target
    /// instead.
    fn enter(&self, resolved: &mut Resolved, name: OsString) -> io::Result<Option<PathBuf>> {
        if name == "." {
            return Ok(None);
        }
        if name == ".." {
            return match resolved.directories.pop() {
                Some(_) => Ok(None),
                None => Err(outside_error()),
            };
        }
        if name.eq_ignore_ascii_case(".git") {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, ".git cannot be read"));
        }

        let parent = self.innermost(resolved);
        let status = rustix::fs::statat(parent, name.as_os_str(), AtFlags::SYMLINK_NOFOLLOW)?;
        match FileType::from_raw_mode(status.st_mode) {
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(parent, name.as_os_str(), Vec::new())?;
                return Ok(Some(OsStr::from_bytes(target.as_bytes()).into()));
            }
            FileType::Directory => {
                let fd = open_at(parent, &name, OFlags::DIRECTORY)?;
                resolved.directories.push((name, fd));
            }
            FileType::RegularFile => resolved.file = Some(name),
            _ => return Err(not_regular_error("a special file")),
        }

        Ok(None)
    }

    fn innermost<'a>(&'a self, resolved: &'a Resolved) -> &'a OwnedFd {
        resolved.directories.last().map_or(&self.fd, |(_, fd)| fd)
    }
}

impl FileAccess for ConfinedDirectory {
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        let resolved = self.resolve(path)?;

        let name = resolved.file.as_ref().ok_or_else(directory_error)?;

        // The file may have been replaced since it was resolved.
        // Without `O_NONBLOCK`, opening a FIFO would block until it has a writer.
        let file = File::from(open_at(self.innermost(&resolved), name, OFlags::NONBLOCK)?);
        if !file.metadata()?.is_file() {
            return Err(not_regular_error("a special file"));
        }

        read_limited(file, max_bytes)
    }

    fn exists(&self, path: &Path) -> bool {
        !self.resolve(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// The result is beneath the directory and has no symbolic links there, as long as the
    /// directory is not modified.
    fn host_path(&self, path: &Path) -> io::Result<PathBuf> {
        let Resolved { directories, file } = self.resolve(path)?;
        let mut path = self.path.clone();
        path.extend(directories.into_iter().map(|(name, _)| name).chain(file));
        Ok(path)
    }
}

/// Pushes the components of `path` so that the first one is popped next.
fn push_components(pending: &mut Vec<OsString>, path: &Path) -> io::Result<()> {
    if path.has_root() {
        return Err(outside_error());
    }
    if path.iter().nth(MAX_COMPONENTS).is_some() {
        return Err(too_deep_error());
    }
    pending.extend(path.iter().rev().map(OsStr::to_owned));
    Ok(())
}

fn open_at(parent: &OwnedFd, name: &OsStr, flags: OFlags) -> io::Result<OwnedFd> {
    let flags = flags | OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(parent, name, flags, Mode::empty())?)
}

fn outside_error() -> io::Error {
    let message = "path is outside the checkout: use a relative path that stays within it";
    io::Error::new(io::ErrorKind::PermissionDenied, message)
}

fn too_deep_error() -> io::Error {
    io::Error::other("too many levels of directories or symbolic links")
}
