//! Mounts of the new root directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};

/// Mount point of the new root until it replaces the old one. It exists on every host and contains
/// no data.
pub const STAGING_ROOT: &str = "/proc";

/// Returns the location of `path` in the new root, and creates its parent directories.
pub fn staged(path: &Path) -> io::Result<PathBuf> {
    let path = Path::new(STAGING_ROOT).join(path.strip_prefix("/").unwrap_or(path));
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    Ok(path)
}

/// Changes the flags or the propagation type of a mount.
pub fn set_mount_flags(mount_point: &Path, flags: MsFlags) -> io::Result<()> {
    Ok(mount(None::<&str>, mount_point, None::<&str>, flags, None::<&str>)?)
}
