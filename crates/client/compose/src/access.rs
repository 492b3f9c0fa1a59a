//! Access to the files that a load may read. All I/O goes through [`FileAccess`]. Errors never
//! include file contents.

mod command;
#[cfg(target_os = "linux")]
mod directory;
mod host;
mod memory;

use std::fmt::Debug;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

pub use command::HostCommands;
#[cfg(target_os = "linux")]
pub use directory::ConfinedDirectory;
pub use host::HostFiles;
pub use memory::{MemoryFiles, PartialFiles};

/// The files that are visible to a load.
pub trait FileAccess: Debug + Send + Sync {
    /// Reads a regular file. Fails if it is larger than `max_bytes`.
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>>;

    /// Returns whether `path` exists. Also returns true if it exists but cannot be read, so that
    /// reading it reports the reason.
    fn exists(&self, path: &Path) -> bool;

    /// Returns the location of `path` on this host, for build contexts and Dockerfiles, which the
    /// caller reads itself.
    fn host_path(&self, path: &Path) -> io::Result<PathBuf>;

    /// Returns whether paths refer to the user's own filesystem. Only then do the working
    /// directory, its parents and `~` apply, and only then can a relative path be the source of a
    /// bind mount.
    fn is_host(&self) -> bool {
        false
    }

    /// Returns whether a secret or config whose data is missing is left empty, instead of an error.
    fn may_omit_data(&self) -> bool {
        self.is_partial()
    }

    /// Returns whether this is only a part of a project that may have been deployed with other
    /// files and variables. Missing secret and config data is then left empty and builds are not
    /// located, so that the caller can keep the deployed versions. An unset variable is an error,
    /// unless it was also unset in [`LoadOptions::fallback`](crate::LoadOptions::fallback).
    fn is_partial(&self) -> bool {
        false
    }

    /// Runs a shell command in `dir`, and returns its output. Fails if the command fails, or if the
    /// output is larger than `max_bytes`. Only [`HostCommands`] runs anything.
    fn run(&self, _line: &str, _dir: &Path, _max_bytes: usize) -> io::Result<Vec<u8>> {
        Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "only 'swarmctl stack deploy --allow-commands' runs commands: review the command and \
             deploy that way, or create the secret yourself and declare it as external",
        ))
    }
}

fn read_limited(file: impl Read, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        Err(io::Error::other(format!("file is larger than {max_bytes} bytes")))
    } else {
        Ok(bytes)
    }
}

fn not_regular_error(description: &str) -> io::Error {
    io::Error::other(format!("expected a regular file, found {description}"))
}

fn directory_error() -> io::Error {
    io::Error::new(io::ErrorKind::IsADirectory, "expected a regular file, found a directory")
}
