//! The directories into which tools are unpacked. Several processes may use them at once, and an
//! interrupted process may have left files behind.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::workspace;

/// Returns the absolute path of the directory for the tools that xtask itself runs.
pub fn tools() -> PathBuf {
    let dir = workspace::root().join("target/tools");
    std::path::absolute(&dir).unwrap_or(dir)
}

/// Creates a directory and waits for an exclusive lock on it. Dropping the file releases the lock.
pub fn lock(dir: &Path) -> Result<File> {
    fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))?;
    let file = File::open(dir).with_context(|| format!("failed to open {}", dir.display()))?;
    file.lock().with_context(|| format!("failed to lock {}", dir.display()))?;
    Ok(file)
}

/// Removes a file or a directory tree, if it exists.
pub fn remove(path: &Path) -> Result<()> {
    let result = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("failed to remove {}", path.display())),
    }
}

/// Renames a file or a directory, creating the parents of the destination.
pub fn move_path(from: &Path, to: &Path) -> Result<()> {
    let context = || format!("failed to move {} to {}", from.display(), to.display());
    if let Some(parent) = to.parent() {
        fs::create_dir_all(parent).with_context(context)?;
    }
    fs::rename(from, to).with_context(context)
}
