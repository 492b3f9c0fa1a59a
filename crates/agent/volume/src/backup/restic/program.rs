//! Finds a restic program that is recent enough.
//!
//! A package brings its own restic. An installation from source uses the system's.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

/// File name of restic in the directory of `swarmd`.
const BUNDLED_NAME: &str = "swarmd-restic";
/// The places of the system's restic. A job has no `PATH`.
const SYSTEM_PATHS: [&str; 2] = ["/usr/local/bin/restic", "/usr/bin/restic"];
/// The first release whose errors and `check` results are JSON, as major and minor version.
const MIN_VERSION: (u32, u32) = (0, 18);

/// This node has no usable restic.
#[derive(Debug, thiserror::Error)]
#[error(
    "backups need restic {}.{} or later on this node: install the package restic, or copy the \
     program from https://restic.net to {} if your distribution's is older",
    MIN_VERSION.0,
    MIN_VERSION.1,
    SYSTEM_PATHS[0]
)]
pub struct MissingRestic;

/// Returns the path of restic for the helper program at `helper`.
pub fn find(helper: &Path) -> Result<PathBuf, MissingRestic> {
    find_among(helper.with_file_name(BUNDLED_NAME), &SYSTEM_PATHS.map(Path::new))
}

fn find_among(bundled: PathBuf, system: &[&Path]) -> Result<PathBuf, MissingRestic> {
    if bundled.is_file() {
        return Ok(bundled);
    }

    let recent = system.iter().find(|path| version(path) >= Some(MIN_VERSION));
    recent.map(|path| path.to_path_buf()).ok_or(MissingRestic)
}

/// Returns the major and minor version, or `None` if the program is missing or too old for JSON.
fn version(program: &Path) -> Option<(u32, u32)> {
    #[derive(Deserialize)]
    struct Output {
        version: String,
    }

    let output = Command::new(program).args(["version", "--json"]).output().ok()?;
    let Output { version } = serde_json::from_slice(&output.stdout).ok()?;

    let mut numbers = version.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn prefers_bundled_program_and_skips_old_ones() {
        let dir = tempfile::tempdir().unwrap();
        let program = |name: &str, output: &str| {
            let path = dir.path().join(name);
            fs::write(&path, format!("#!/bin/sh\necho '{output}'\n")).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
            path
        };
        let without_json = program("a", "restic 0.14.0 compiled with go1.19.8 on linux/amd64");
        let old = program("b", r#"{"version":"0.17.3"}"#);
        let recent = program("c", r#"{"version":"0.18.0-dev"}"#);
        let missing = dir.path().join("d");

        let system = [&*missing, &without_json, &old, &recent];
        assert_eq!(find_among(old.clone(), &system).unwrap(), old);
        assert_eq!(find_among(missing.clone(), &system).unwrap(), recent);
        assert!(find_among(missing.clone(), &system[..3]).is_err());
    }
}
