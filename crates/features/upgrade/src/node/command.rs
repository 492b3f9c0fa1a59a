//! Runs a program with a time limit.

use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};

use super::NodeError;

/// The scripts of a package block until the daemon has started, so this also limits a hung start.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Number of output lines in an error.
const REPORTED_LINES: usize = 3;

/// Runs `command`, and returns its standard output and error. Fails unless it exits with 0.
pub(super) fn run(command: &mut Command) -> Result<String, NodeError> {
    let reason = match run_to_end(command) {
        Ok((status, output)) if status.success() => return Ok(output),
        Ok((status, output)) => {
            let lines: Vec<&str> = output.lines().collect();
            let tail = &lines[lines.len().saturating_sub(REPORTED_LINES)..];
            format!("{status}: {}", tail.join(" "))
        }
        Err(error) => error.to_string(),
    };
    Err(NodeError::Command { program: command.get_program().display().to_string(), reason })
}

fn run_to_end(command: &mut Command) -> io::Result<(ExitStatus, String)> {
    // Unlike a pipe, this needs no reader. Unlike a file, it works on a full disk.
    let mut output = std::fs::File::from(memfd_create("output", MemfdFlags::CLOEXEC)?);
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?);
    let mut child = command.process_group(0).spawn()?;

    let deadline = Instant::now() + TIMEOUT;
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if Instant::now() >= deadline {
            kill_process_group(Pid::from_child(&child), Signal::KILL)?;
            child.wait()?;
            return Err(io::ErrorKind::TimedOut.into());
        }
        sleep(POLL_INTERVAL);
    };

    let mut bytes = Vec::new();
    output.rewind()?;
    output.read_to_end(&mut bytes)?;
    Ok((status, String::from_utf8_lossy(&bytes).into_owned()))
}
