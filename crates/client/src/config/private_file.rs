//! Atomic creation of files and directories that only the owner can read, for storing keys.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use swarm_platform::fs::{check_private_location, create_private_file};
use tempfile::{NamedTempFile, TempDir};

use super::error::{ConfigError, Result};

/// Temporary directory that is renamed to its destination when complete, and removed if dropped
/// earlier.
pub struct StagingDir {
    dest: PathBuf,
    temp_dir: TempDir,
}

impl StagingDir {
    /// Creates a staging directory next to `dest`, which must be absent or an empty directory.
    pub fn new(dest: &Path) -> Result<Self> {
        if dest.exists() && !is_empty_dir(dest) {
            return Err(ConfigError::DirectoryExists(dest.to_owned()));
        }

        let parent = parent_dir(dest);
        check_private_location(parent).map_err(ConfigError::io("create", dest))?;
        let temp_dir = TempDir::with_prefix_in(".swarmctl-", parent)
            .map_err(ConfigError::io("create a temporary directory in", parent))?;
        Ok(Self { dest: dest.to_owned(), temp_dir })
    }

    /// Moves the directory to its destination.
    pub fn finish(self) -> Result<()> {
        // `rename` atomically replaces an empty directory, except on Windows.
        if cfg!(windows) {
            let _ = fs::remove_dir(&self.dest);
        }
        fs::rename(self.temp_dir.path(), &self.dest)
            .map_err(ConfigError::io("create", &self.dest))?;

        // The temporary path no longer exists, so disable its cleanup.
        let _ = self.temp_dir.keep();
        Ok(())
    }

    /// Writes a file to the staging directory.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.temp_dir.path().join(name);
        write_new(&path, text.as_bytes()).map_err(ConfigError::io("write", &self.dest.join(name)))
    }
}

/// Atomically writes a new file. Fails if the file exists.
pub fn write_private_file(path: &Path, data: &[u8]) -> Result<()> {
    write_new_atomically(path, data).map_err(ConfigError::io("write", path))
}

fn write_new(path: &Path, data: &[u8]) -> io::Result<()> {
    let mut file = create_private_file(path)?;
    file.write_all(data)?;
    file.sync_all()
}

fn write_new_atomically(path: &Path, data: &[u8]) -> io::Result<()> {
    check_private_location(parent_dir(path))?;
    let mut file = NamedTempFile::new_in(parent_dir(path))?;
    file.write_all(data)?;
    file.as_file().sync_all()?;

    file.persist_noclobber(path)?;
    Ok(())
}

/// Returns the directory that contains `path`, which is `.` for a bare file name.
fn parent_dir(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

fn is_empty_dir(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn creates_private_files_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let dest = dir.path().join("ci");
        let staging = StagingDir::new(&dest).unwrap();
        staging.write("key.pem", "key").unwrap();
        assert!(!dest.exists());
        staging.finish().unwrap();
        let mode = fs::metadata(dest.join("key.pem")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let error = StagingDir::new(&dest).err().unwrap().to_string();
        assert!(
            error.ends_with("already exists: specify another directory with --output"),
            "{error}"
        );
        drop(StagingDir::new(&dir.path().join("other")).unwrap());
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            1,
            "staging directory should be removed"
        );
    }
}
