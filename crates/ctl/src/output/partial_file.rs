//! Output files that appear only when they are complete.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use swarm_platform::fs::{create_private_file, sync_dir};

/// Temporary file that is moved to its target when complete and deleted otherwise.
pub struct PartialFile {
    file: File,
    path: PathBuf,
    target: PathBuf,
}

impl PartialFile {
    /// Creates the file next to `target`, readable only by its owner.
    pub fn create(target: &Path) -> Result<Self> {
        let mut name =
            target.file_name().context("invalid output path: expected a file name")?.to_owned();
        name.push(format!(".part-{}", std::process::id()));
        let path = target.with_file_name(name);

        let file = create_private_file(&path);
        let file = file.with_context(|| format!("failed to write {}", path.display()))?;
        Ok(Self { file, path, target: target.to_owned() })
    }

    /// Returns the open file.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Appends `data`.
    pub fn write(&mut self, data: &[u8]) -> Result<()> {
        self.file
            .write_all(data)
            .with_context(|| format!("failed to write {}", self.path.display()))
    }

    /// Moves the file to its target. Fails if the target exists, unless `overwrite` is set.
    pub fn finish(self, overwrite: bool) -> io::Result<()> {
        self.file.sync_all()?;
        if overwrite {
            fs::rename(&self.path, &self.target)?;
        } else {
            // Unlike a rename, a hard link fails if the target was created in the meantime.
            fs::hard_link(&self.path, &self.target)?;
        }

        // Make the new directory entry durable.
        let dir = self.target.parent().filter(|parent| !parent.as_os_str().is_empty());
        sync_dir(dir.unwrap_or(Path::new(".")))
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saves_atomically_and_overwrites_only_when_forced() {
        let dir = std::env::temp_dir().join(format!("swarmctl-save-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let target = dir.join("x");
        let mut partial = PartialFile::create(&target).unwrap();
        partial.write(b"one").unwrap();
        assert!(!target.exists());
        drop(partial);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0, "partial file should be removed");
        for (replace, succeeds) in [(false, true), (false, false), (true, true)] {
            let mut partial = PartialFile::create(&target).unwrap();
            partial.write(b"two").unwrap();
            assert_eq!(partial.finish(replace).is_ok(), succeeds);
            assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        }
        fs::remove_dir_all(&dir).unwrap();
    }
}
