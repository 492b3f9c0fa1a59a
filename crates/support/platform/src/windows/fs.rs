//! File metadata, and files that only their owner can read.
//!
//! A new file inherits the access control list of its directory. That of the user's profile admits
//! only the user, the system and administrators, so private files must be in the profile.

use std::fs::{DirBuilder, File, Metadata};
use std::io;
use std::path::Path;

use super::path::HOME_ENV;
use crate::{Inode, SpecialFile};

/// Returns the mode that Docker's client reports. Windows has no execute bits, so every file gets
/// them.
pub fn mode(metadata: &Metadata) -> u32 {
    if metadata.is_file() && metadata.permissions().readonly() { 0o555 } else { 0o755 }
}

/// Returns `None`, because the standard library exposes neither file IDs nor change times.
pub fn inode(_metadata: &Metadata) -> Option<Inode> {
    None
}

/// Returns `None`, because directories contain no pipes or devices.
pub fn special_file(_metadata: &Metadata) -> Option<SpecialFile> {
    None
}

/// Fails unless `dir` is in the user's profile.
pub fn check_private_location(dir: &Path) -> io::Result<()> {
    let dir = dir.canonicalize()?;
    let profile = std::env::var_os(HOME_ENV).and_then(|home| Path::new(&home).canonicalize().ok());
    if profile.is_some_and(|profile| dir.starts_with(profile)) {
        return Ok(());
    }

    let message = "other users may be able to read this location: use a path in %USERPROFILE%";
    Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
}

/// Creates a file in the user's profile.
pub fn create_private_file(path: &Path) -> io::Result<File> {
    let path = std::path::absolute(path)?;
    check_private_location(path.parent().unwrap_or(&path))?;
    File::create_new(path)
}

/// Returns a builder of directories that inherit their permissions.
pub fn owner_only_dir_builder() -> DirBuilder {
    DirBuilder::new()
}

/// Does nothing, because the standard library cannot open a directory for flushing.
pub fn sync_dir(_dir: &Path) -> io::Result<()> {
    Ok(())
}
