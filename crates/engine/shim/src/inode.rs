//! Race-free access to files that a container controls.
//!
//! A container can replace a file between two lookups of its path, for example with a device node.
//! An [`Inode`] is looked up once, with `O_PATH`, which does not open the file. Its type and its
//! content then always belong to the same file.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use rustix::fs::{CWD, Dir, Mode, OFlags, openat, readlinkat};

const LOOKUP_FLAGS: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);
/// `NONBLOCK` prevents `open` from blocking if the container holds a file lease (`F_SETLEASE`) on
/// the file.
const READ_FLAGS: OFlags =
    OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::NOCTTY).union(OFlags::CLOEXEC);

/// An `O_PATH` file descriptor and the metadata of its file.
pub struct Inode {
    descriptor: File,
    metadata: Metadata,
}

/// A directory entry that [`Inode::walk`] has yet to visit.
struct PendingEntry {
    directory: Rc<Inode>,
    name: OsString,
    /// The path that is reported for the entry.
    path: PathBuf,
}

impl Inode {
    /// Wraps an `O_PATH` file descriptor.
    pub fn new(descriptor: OwnedFd) -> io::Result<Self> {
        let descriptor = File::from(descriptor);
        Ok(Self { metadata: descriptor.metadata()?, descriptor })
    }

    /// Looks up `path` without following a symlink in its last component, like lstat(2).
    pub fn lookup(path: &Path) -> io::Result<Self> {
        Self::new(openat(CWD, path, LOOKUP_FLAGS | OFlags::NOFOLLOW, Mode::empty())?)
    }

    /// Looks up `path` and follows symlinks, like stat(2).
    pub fn lookup_following_symlinks(path: &Path) -> io::Result<Self> {
        Self::new(openat(CWD, path, LOOKUP_FLAGS, Mode::empty())?)
    }

    /// Returns the metadata at the time of the lookup.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Opens a regular file or a directory for reading. Returns an error for all other file types.
    pub fn open(&self) -> io::Result<File> {
        if self.metadata.is_dir() {
            return Ok(openat(self, ".", READ_FLAGS | OFlags::DIRECTORY, Mode::empty())?.into());
        }
        if !self.metadata.is_file() {
            return Err(io::Error::new(ErrorKind::InvalidInput, "not a regular file"));
        }

        // An `O_PATH` descriptor cannot be read. Its link in `/proc` opens the same file again.
        match openat(CWD, descriptor_path(self), READ_FLAGS, Mode::empty()) {
            Ok(file) => Ok(file.into()),
            // The file itself exists, so callers must not treat this as a deleted file.
            Err(rustix::io::Errno::NOENT) => Err(io::Error::other("/proc is not mounted")),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the target of a symlink.
    pub fn link_target(&self) -> io::Result<PathBuf> {
        // With an empty path, the call reads the symlink that the descriptor itself refers to.
        let target = readlinkat(self, "", Vec::new())?;
        Ok(OsString::from_vec(target.into_bytes()).into())
    }

    /// Walks the tree depth first, calling `visit` for each file. Descends into a directory only if
    /// `visit` returns `true`. `name` is the path reported for this file. Symlinks are not
    /// followed, and entries deleted during the walk are skipped.
    pub fn walk(
        self,
        name: PathBuf,
        mut visit: impl FnMut(&Self, &Path) -> io::Result<bool>,
    ) -> io::Result<()> {
        let mut pending = Vec::new();
        if visit(&self, &name)? && self.metadata.is_dir() {
            self.push_entries(&name, &mut pending)?;
        }

        while let Some(entry) = pending.pop() {
            let flags = LOOKUP_FLAGS | OFlags::NOFOLLOW;
            let inode = match openat(&*entry.directory, &entry.name, flags, Mode::empty()) {
                Err(rustix::io::Errno::NOENT) => continue,
                result => Self::new(result?)?,
            };
            if visit(&inode, &entry.path)? && inode.metadata.is_dir() {
                inode.push_entries(&entry.path, &mut pending)?;
            }
        }
        Ok(())
    }

    /// Pushes the entries of this directory so that they are popped in sorted order.
    fn push_entries(self, path: &Path, pending: &mut Vec<PendingEntry>) -> io::Result<()> {
        let directory = Rc::new(self);
        for name in directory.entry_names()?.into_iter().rev() {
            pending.push(PendingEntry {
                directory: Rc::clone(&directory),
                path: path.join(&name),
                name,
            });
        }
        Ok(())
    }

    /// Returns the sorted entry names of a directory. A deleted directory has none.
    fn entry_names(&self) -> io::Result<Vec<OsString>> {
        let directory = match self.open() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            opened => Dir::new(opened?)?,
        };

        let mut names = Vec::new();
        for entry in directory {
            names.push(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned());
        }
        names.retain(|name| name != "." && name != "..");
        names.sort();
        Ok(names)
    }
}

impl AsFd for Inode {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}

/// Returns the path in `/proc` that refers to an open file, for system calls that accept no file
/// descriptor.
pub fn descriptor_path(file: &impl AsFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_fd().as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn does_not_open_devices() {
        let error = Inode::lookup(Path::new("/dev/zero")).unwrap().open().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
    }

    #[test]
    fn reads_original_file_after_replacement() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "original").unwrap();
        let inode = Inode::lookup(&path).unwrap();
        fs::remove_file(&path).unwrap();
        fs::write(&path, "replacement").unwrap();
        assert_eq!(io::read_to_string(inode.open().unwrap()).unwrap(), "original");
    }

    #[test]
    fn walk_does_not_follow_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("a/b")).unwrap();
        symlink("/", dir.path().join("root")).unwrap();
        let mut visited = Vec::new();
        let visit = |_: &Inode, name: &Path| {
            visited.push(name.display().to_string());
            Ok(true)
        };
        Inode::lookup(dir.path()).unwrap().walk("top".into(), visit).unwrap();
        assert_eq!(visited, ["top", "top/a", "top/a/b", "top/root"]);
    }
}
