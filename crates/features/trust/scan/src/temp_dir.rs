//! The temporary directory of a job.

use std::fs::{self, DirBuilder};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, chown};
use std::path::{Path, PathBuf};

use crate::container::USER_ID;
use crate::error::{Result, ScanError};

/// A directory that is deleted when it is dropped.
pub struct TempDir(PathBuf);

impl TempDir {
    /// Creates a directory in `parent`. Performs blocking I/O.
    pub fn create(parent: &Path) -> io::Result<Self> {
        let dir = Self(parent.join(swarm_api::id::random_id()));
        DirBuilder::new().recursive(true).mode(0o700).create(dir.work_dir())?;
        chown(dir.work_dir(), Some(USER_ID), Some(USER_ID))?;
        Ok(dir)
    }

    /// Returns the path of the input file, which the scanner cannot change.
    pub fn input(&self) -> PathBuf {
        self.0.join("input")
    }

    /// Returns the only directory in which the scanner can write.
    pub fn work_dir(&self) -> PathBuf {
        self.0.join("work")
    }

    /// Reads a regular file that the scanner wrote. Symbolic links are not followed. Performs
    /// blocking I/O.
    pub fn read_output(&self, name: &str, limit: u64) -> Result<Vec<u8>> {
        let mut options = fs::File::options();
        options.read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
        let file = options.open(self.work_dir().join(name))?;

        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("the scanner's output is not a regular file").into());
        } else if metadata.len() > limit {
            return Err(ScanError::TooLarge { subject: "the scanner's output", limit });
        }

        let mut data = Vec::new();
        file.take(limit).read_to_end(&mut data)?;
        Ok(data)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let dir = std::mem::take(&mut self.0);
        let remove = move || {
            if let Err(error) = swarm_disk::remove_tree(&dir) {
                tracing::warn!(dir = %dir.display(), %error, "failed to remove scan directory");
            }
        };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_only_regular_files_within_the_limit() {
        let parent = tempfile::tempdir().unwrap();
        let dir = TempDir(parent.path().join("job"));
        fs::create_dir_all(dir.work_dir().join("directory")).unwrap();
        fs::write(dir.work_dir().join("file"), "data").unwrap();
        fs::write(parent.path().join("secret"), "key").unwrap();
        std::os::unix::fs::symlink(parent.path().join("secret"), dir.work_dir().join("link"))
            .unwrap();
        assert_eq!(dir.read_output("file", 4).unwrap(), b"data");
        assert!(matches!(dir.read_output("file", 3), Err(ScanError::TooLarge { .. })));
        assert!(dir.read_output("link", 4).is_err());
        assert!(dir.read_output("directory", 1 << 20).is_err());
        drop(dir);
        assert!(!parent.path().join("job").exists() && parent.path().join("secret").exists());
    }
}
