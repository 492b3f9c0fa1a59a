//! Access to the user's own filesystem and programs, for the secrets that have `x-command`.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::{FileAccess, HostFiles, read_limited};

/// Like [`HostFiles`], and runs commands. Only for a user who has asked for that.
#[derive(Debug, Clone, Copy, Default)]
pub struct HostCommands;

impl FileAccess for HostCommands {
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        HostFiles.read(path, max_bytes)
    }

    fn exists(&self, path: &Path) -> bool {
        HostFiles.exists(path)
    }

    fn host_path(&self, path: &Path) -> io::Result<PathBuf> {
        HostFiles.host_path(path)
    }

    fn is_host(&self) -> bool {
        true
    }

    /// The command shares the terminal and has no time limit, because a password manager may ask the
    /// user to unlock it.
    fn run(&self, line: &str, dir: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        let output = capture(shell(line).current_dir(dir), max_bytes);
        output.map_err(|error| io::Error::other(format!("the command has failed: {error}")))
    }
}

/// Runs `command` to its end, and returns its standard output.
fn capture(command: &mut Command, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut child = command.stdout(Stdio::piped()).spawn()?;
    let pipe = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;

    let output = read_limited(pipe, max_bytes);
    if output.is_err() {
        child.kill()?;
    }
    let status = child.wait()?;

    match output {
        Ok(_) if !status.success() => Err(io::Error::other(status.to_string())),
        output => output,
    }
}

#[cfg(not(windows))]
fn shell(line: &str) -> Command {
    let mut command = Command::new("sh");
    command.arg("-c").arg(line);
    command
}

#[cfg(windows)]
fn shell(line: &str) -> Command {
    use std::os::windows::process::CommandExt;

    // `cmd` does not understand the escaping of `arg`. With `/S`, it removes just the outer quotes.
    let mut command = Command::new("cmd");
    command.args(["/D", "/S", "/C"]).raw_arg(format!("\"{line}\""));
    command
}
