//! Runs system commands: `ip`, `nft`, `nsenter` and `unshare`. Some of these operations would
//! otherwise require unsafe code, and the cost of spawning processes is negligible because labs are
//! rarely created.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::error::LabError;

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

    let package = match executable.as_str() {
        "ip" => "iproute2",
        "nft" => "nftables",
        "cc" => "gcc",
        "mkfs.ext4" => "e2fsprogs",
        _ => "util-linux",
    };
    LabError::MissingTool { executable, package }
}

fn command_line(command: &Command) -> String {
    let args = std::iter::once(command.get_program()).chain(command.get_args());
    args.map(|arg| arg.to_string_lossy()).collect::<Vec<_>>().join(" ")
}
