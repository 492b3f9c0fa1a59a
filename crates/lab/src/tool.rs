//! Runs system commands: `ip`, `nft`, `nsenter` and `unshare`. Some of these operations would
//! otherwise require unsafe code, and the cost of spawning processes is negligible because labs are
//! rarely created.

use std::ffi::OsStr;
use std::io::Write;
use std::process::{Command, Stdio};

use crate::error::LabError;

/// The commands that create the hosts and the network of a lab, ordered by package.
const REQUIRED: [&str; 5] = ["ip", "mount", "nft", "nsenter", "unshare"];

/// Runs `command` to completion with `input` on stdin and returns its stdout. Errors include the
/// command line and stderr.
pub(crate) fn run(command: &mut Command, input: &str) -> Result<String, LabError> {
    let line = command_line(command);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| spawn_error(command, error))?;

    if let Some(mut stdin) = child.stdin.take() {
        // Fails if the command has already exited; its error output is reported below.
        let _ = stdin.write_all(input.as_bytes());
    }

    let output = child.wait_with_output().map_err(LabError::system(format!("run {line}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }

    let stderr = String::from_utf8_lossy(&output.stderr);
    let message = match stderr.trim() {
        "" => output.status.to_string(),
        text => text.to_owned(),
    };
    Err(LabError::Tool { command: line, message })
}

/// Converts a spawn failure into a [`LabError`].
pub(crate) fn spawn_error(command: &Command, source: std::io::Error) -> LabError {
    let executable = command.get_program().to_string_lossy().into_owned();
    if source.kind() != std::io::ErrorKind::NotFound {
        return LabError::System { action: format!("start {executable}"), source };
    }

    LabError::MissingTools { packages: vec![package_of(&executable)] }
}

/// Fails unless the commands that every lab needs are installed.
pub(crate) fn check_installed() -> Result<(), LabError> {
    check_path(&std::env::var_os("PATH").unwrap_or_default())
}

fn check_path(path: &OsStr) -> Result<(), LabError> {
    let is_installed = |name: &str| std::env::split_paths(path).any(|dir| dir.join(name).is_file());
    let missing = REQUIRED.into_iter().filter(|name| !is_installed(name));

    let mut packages: Vec<&str> = missing.map(package_of).collect();
    packages.dedup();
    if packages.is_empty() { Ok(()) } else { Err(LabError::MissingTools { packages }) }
}

/// Returns the Debian package of a command.
fn package_of(executable: &str) -> &'static str {
    match executable {
        "ip" => "iproute2",
        "nft" => "nftables",
        "cc" => "gcc",
        "mkfs.ext4" => "e2fsprogs",
        "mount" => "mount",
        _ => "util-linux",
    }
}

fn command_line(command: &Command) -> String {
    let args = std::iter::once(command.get_program()).chain(command.get_args());
    args.map(|arg| arg.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_every_missing_package_once() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("mount"), "").unwrap();

        let error = check_path(dir.path().as_os_str()).unwrap_err();

        assert_eq!(
            error.to_string(),
            "the lab needs more packages: install iproute2 nftables util-linux"
        );
    }
}
