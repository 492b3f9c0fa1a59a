//! Conversion between local paths and the POSIX paths of nodes and archives.

use std::borrow::Cow;
use std::io;
use std::path::Path;

use crate::windows_names;

/// Environment variable with the user's profile directory.
pub const HOME_ENV: &str = "USERPROFILE";
/// Separator of the paths in an environment variable.
pub const LIST_SEPARATOR: &str = ";";

/// Replaces backslashes, which cannot be part of a name.
pub fn to_posix(path: &Path) -> Cow<'_, str> {
    path.to_string_lossy().replace('\\', "/").into()
}

/// Encodes the result of [`to_posix`].
pub fn to_posix_bytes(path: &Path) -> Vec<u8> {
    to_posix(path).into_owned().into_bytes()
}

/// Returns the empty path, which cannot be opened, for invalid UTF-8.
pub fn from_posix_bytes(bytes: &[u8]) -> &Path {
    Path::new(str::from_utf8(bytes).unwrap_or_default())
}

/// Rejects backslashes, drive letters, network shares and the names of devices.
pub fn check_posix_path(path: &[u8]) -> io::Result<()> {
    windows_names::check(path).map_err(|reason| {
        let path = String::from_utf8_lossy(path);
        let message = format!("{path:?} is not a valid path on Windows: {reason}");
        io::Error::new(io::ErrorKind::InvalidFilename, message)
    })
}
