//! Conversion between local paths and the POSIX paths of nodes and archives.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Environment variable with the user's home directory.
pub const HOME_ENV: &str = "HOME";
/// Separator of the paths in an environment variable.
pub const LIST_SEPARATOR: &str = ":";

/// Returns a path with `/` as its separator. Invalid Unicode is replaced.
pub fn to_posix(path: &Path) -> Cow<'_, str> {
    path.to_string_lossy()
}

/// Like [`to_posix`], but preserves names that are not UTF-8 if the platform allows them.
pub fn to_posix_bytes(path: &Path) -> Vec<u8> {
    path.as_os_str().as_bytes().to_vec()
}

/// Converts the result of [`to_posix_bytes`] back.
pub fn from_posix_bytes(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// Fails if a POSIX path from an untrusted archive has another meaning on this platform.
pub fn check_posix_path(_path: &[u8]) -> io::Result<()> {
    Ok(())
}
