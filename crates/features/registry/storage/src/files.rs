//! Access to the storage directory. The registry container can write to it, so no operation follows
//! a symbolic link or opens a special file. Files may disappear at any time, so a missing file is
//! not an error.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::path::Path;

use pathrs::error::{Error as PathError, ErrorKind};
use pathrs::flags::{OpenFlags, RenameFlags, ResolverFlags};
use pathrs::{Handle, Root};
use rustix::fs::Dir;

use crate::error::{Result, StorageError};

/// Maximum number of entries in one directory.
const MAX_DIRECTORY_ENTRIES: usize = 200_000;

/// The storage directory. All paths are relative to it.
pub struct Files(Root);

impl Files {
    /// Opens `subpath` of the trusted directory `path`.
    pub fn open(path: &Path, subpath: &Path) -> Result<Self> {
        let dir = Root::open(path)
            .and_then(|root| root.resolve(Path::new(".").join(subpath)))
            .map_err(|error| StorageError::io("open", &path.to_string_lossy(), to_io(error)))?;
        Ok(Self(Root::from_fd(dir).with_resolver_flags(ResolverFlags::NO_SYMLINKS)))
    }

    /// Returns the names in a directory, except those that are not UTF-8.
    pub fn list(&self, path: &str) -> Result<Vec<String>> {
        let dir = self.0.open_subpath(path, OpenFlags::O_RDONLY | OpenFlags::O_DIRECTORY);
        let Some(dir) = unless_missing("list", path, dir)? else { return Ok(Vec::new()) };

        let failed = |error: rustix::io::Errno| StorageError::io("list", path, error.into());
        let mut names = Vec::new();
        for entry in Dir::new(dir).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            if let Ok(name) = entry.file_name().to_str()
                && !matches!(name, "." | "..")
            {
                names.push(name.to_owned());
            }
            if names.len() > MAX_DIRECTORY_ENTRIES {
                return Err(StorageError::TooLarge(MAX_DIRECTORY_ENTRIES));
            }
        }

        Ok(names)
    }

    /// Returns the metadata of a file or directory, or `None` if it is missing.
    pub fn metadata(&self, path: &str) -> Result<Option<Metadata>> {
        let file = unless_missing("open", path, self.0.open_subpath(path, OpenFlags::O_PATH))?;
        let metadata = file.as_ref().map(File::metadata).transpose();
        metadata.map_err(|error| StorageError::io("inspect", path, error))
    }

    /// Returns at most `limit` bytes of a regular file.
    pub fn read(&self, path: &str, limit: u64) -> Result<Option<Vec<u8>>> {
        let file = unless_missing("open", path, self.0.open_subpath(path, OpenFlags::O_PATH))?;
        let Some(file) = file else { return Ok(None) };
        read_regular_file(file, limit)
            .map(Some)
            .map_err(|error| StorageError::io("read", path, error))
    }

    /// Returns whether `from` existed.
    pub fn rename(&self, from: &str, to: &str) -> Result<bool> {
        let result = self.0.rename(from, to, RenameFlags::empty());
        Ok(unless_missing("rename", from, result)?.is_some())
    }

    /// Deletes a file, or a directory with its contents.
    pub fn delete(&self, path: &str) -> Result<()> {
        unless_missing("delete", path, self.0.remove_all(path)).map(drop)
    }

    /// Deletes a directory unless it has entries.
    pub fn delete_if_empty(&self, path: &str) -> Result<()> {
        match self.0.remove_dir(path) {
            Err(error) if os_error(&error) == Some(io::ErrorKind::DirectoryNotEmpty) => Ok(()),
            result => unless_missing("delete", path, result).map(drop),
        }
    }
}

/// Reads a file that was opened with `O_PATH`. It is opened for reading only once its type is
/// known, because opening a FIFO would block.
fn read_regular_file(file: File, limit: u64) -> io::Result<Vec<u8>> {
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }

    let file = Handle::from_fd(file).reopen(OpenFlags::O_RDONLY).map_err(to_io)?;
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn unless_missing<T>(
    action: &'static str,
    path: &str,
    result: Result<T, PathError>,
) -> Result<Option<T>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if matches!(os_error(&error), Some(NotFound | NotADirectory)) => Ok(None),
        Err(error) => Err(StorageError::io(action, path, to_io(error))),
    }
}

fn os_error(error: &PathError) -> Option<io::ErrorKind> {
    match error.kind() {
        ErrorKind::OsError(Some(code)) => Some(io::Error::from_raw_os_error(code).kind()),
        _ => None,
    }
}

fn to_io(error: PathError) -> io::Error {
    match error.kind() {
        ErrorKind::OsError(Some(code)) => io::Error::from_raw_os_error(code),
        _ => io::Error::other(error.to_string()),
    }
}
