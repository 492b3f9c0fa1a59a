//! The one place in an executable that holds its version: the text `swarm-version-stamp:`, followed
//! by the version, padded with spaces to [`MAX_VERSION_LEN`] bytes.
//!
//! Tests of mixed versions [`rewrite`] the stamp in a copy of the file instead of compiling twice.
//! No flag or environment variable changes the version of a binary.

use std::hint::black_box;

use super::MinorVersion;

/// Maximum length of a version in bytes.
pub const MAX_VERSION_LEN: usize = 32;

const MARKER_LEN: usize = "swarm-version-stamp:".len();
const STAMP_LEN: usize = MARKER_LEN + MAX_VERSION_LEN;

static STAMP: [u8; STAMP_LEN] = pad(concat!("swarm-version-stamp:", env!("CARGO_PKG_VERSION")));

const fn pad(text: &str) -> [u8; STAMP_LEN] {
    let mut padded = [b' '; STAMP_LEN];
    padded.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
    padded
}

/// Returns the stamp as it is in the file. Without `black_box`, the optimizer would copy the
/// compiled value into the callers.
fn stamp() -> &'static [u8; STAMP_LEN] {
    black_box(&STAMP)
}

pub(super) fn read() -> &'static str {
    std::str::from_utf8(&stamp()[MARKER_LEN..]).unwrap_or_default().trim_end()
}

/// The reason why a stamp was not rewritten.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StampError {
    /// The version is invalid or too long.
    #[error("invalid version {0:?}: expected a version such as 1.2.3 of at most 32 bytes")]
    InvalidVersion(String),
    /// The file has no stamp, or several.
    #[error("expected one version stamp in the executable, but found {0}")]
    NotUnique(usize),
}

/// Sets the version in `executable`, the content of a `swarmd` or `swarmctl` file.
pub fn rewrite(executable: &mut [u8], version: &str) -> Result<(), StampError> {
    if version.len() > MAX_VERSION_LEN || version.parse::<MinorVersion>().is_err() {
        return Err(StampError::InvalidVersion(version.to_owned()));
    }

    let starts = find_versions(executable);
    let [start] = starts[..] else { return Err(StampError::NotUnique(starts.len())) };
    let padded = format!("{version:MAX_VERSION_LEN$}");
    executable[start..start + MAX_VERSION_LEN].copy_from_slice(padded.as_bytes());
    Ok(())
}

/// Returns the offset of the version in each complete stamp.
fn find_versions(executable: &[u8]) -> Vec<usize> {
    // The marker comes from the stamp, because a literal would be a second occurrence in the file.
    let marker = String::from_utf8_lossy(&stamp()[..MARKER_LEN]);
    let pattern = format!("{marker}[[:print:]]{{{MAX_VERSION_LEN}}}");
    let Ok(pattern) = regex::bytes::Regex::new(&pattern) else { return Vec::new() };
    pattern.find_iter(executable).map(|found| found.start() + MARKER_LEN).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewrites_only_a_unique_stamp() {
        let mut file = [&b"\x7fELF\xff"[..], &STAMP[..], b"\0rest"].concat();
        rewrite(&mut file, "10.20.0-rc.1").unwrap();
        rewrite(&mut file, "7.8.9").unwrap();
        let expected =
            [&b"\x7fELF\xff"[..], &STAMP[..MARKER_LEN], b"7.8.9", &[b' '; 27], b"\0rest"];
        assert_eq!(file, expected.concat());

        assert!(matches!(rewrite(&mut file, "new"), Err(StampError::InvalidVersion(_))));
        assert_eq!(rewrite(&mut file.repeat(2), "1.0.0"), Err(StampError::NotUnique(2)));
        assert_eq!(rewrite(&mut file[..30], "1.0.0"), Err(StampError::NotUnique(0)));
    }
}
