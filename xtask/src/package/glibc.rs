//! The glibc version that a set of binaries requires.

use std::fmt;
use std::path::Path;

use anyhow::{Context, Result};

use crate::architecture::Architecture;
use crate::{process, workspace};

/// A glibc version: major and minor number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// Returns the minimum version that the installed binaries in `bin_dir` require.
pub fn required(architecture: Architecture, bin_dir: &Path) -> Result<Version> {
    let mut objdump = architecture.tool("objdump");
    objdump.arg("--private-headers").args(workspace::metadata()?.binaries).current_dir(bin_dir);
    newest_version(&process::capture(&mut objdump)?).context("binaries reference no glibc symbols")
}

/// Returns the newest of the version references such as `GLIBC_2.34`.
fn newest_version(headers: &str) -> Option<Version> {
    let versions = headers.split_whitespace().filter_map(|word| {
        let mut numbers = word.strip_prefix("GLIBC_")?.split('.');
        Some(Version(numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    });
    versions.max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_versions_numerically() {
        let headers = "0x1 GLIBC_2.9\n0x2 GLIBC_2.34\n0x3 GLIBC_PRIVATE\n0x4 GLIBC_2.2.5\n";
        assert_eq!(newest_version(headers), Some(Version(2, 34)));
    }
}
