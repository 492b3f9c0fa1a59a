//! Files with keys: only their owner may read them, and they come to their place as a whole, or not at all.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use tempfile::{NamedTempFile, TempDir};

/// Only its owner may read a key.
const PRIVATE_MODE: u32 = 0o600;

/// Files that are being made. They are removed if they are dropped before they are finished.
pub struct StagingDir {
    dest: PathBuf,
    temp_dir: TempDir,
}

impl StagingDir {
    /// Begins beside `place`, which must be free, or an empty folder.
    pub fn new(dest: &Path) -> Result<Self> {
        if dest.exists() && !is_empty_dir(dest) {
            bail!("{} exists: name another folder with --output", dest.display());
        }
        let parent_dir = match dest.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        let temp_dir = TempDir::with_prefix_in(".swarmctl-", parent_dir);
        let temp_dir =
            temp_dir.with_context(|| format!("make a folder in {}", parent_dir.display()))?;
        Ok(Self { dest: dest.to_owned(), temp_dir })
    }

    /// Puts all in their place.
    pub fn finish(self) -> Result<()> {
        // A folder takes the place of an empty one.
        let result = fs::rename(self.temp_dir.path(), &self.dest);
        result.with_context(|| format!("make {}", self.dest.display()))?;
        // It is not there any more.
        let _ = self.temp_dir.keep();
        Ok(())
    }

    /// Adds a file.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.temp_dir.path().join(name);
        let write_file = || -> io::Result<()> {
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(PRIVATE_MODE).open(&path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        write_file().with_context(|| format!("write {name} of {}", self.dest.display()))
    }
}

/// Writes one file, which must not exist.
pub fn save(path: &Path, data: &[u8]) -> Result<()> {
    let dir = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let write_file = || -> io::Result<()> {
        let mut file = NamedTempFile::new_in(dir.unwrap_or(Path::new(".")))?;
        file.write_all(data)?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        Ok(())
    };
    write_file().with_context(|| format!("write {}", path.display()))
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
        assert!(error.ends_with("exists: name another folder with --output"), "{error}");
        drop(StagingDir::new(&dir.path().join("other")).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "a draft is removed");
    }
}
