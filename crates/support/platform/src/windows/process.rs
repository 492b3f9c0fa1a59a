//! Running other programs.

use std::io;
use std::process::{Command, ExitStatus};

/// Unlike `cmd /c start`, Explorer does not interpret the characters of a path.
pub const OPEN_PROGRAM: &str = "explorer";

/// Fails, because Windows cannot replace a process.
pub fn exec(_command: &mut Command) -> io::Error {
    io::ErrorKind::Unsupported.into()
}

/// Returns `None`, because every process has an exit code.
pub fn exit_signal(_status: ExitStatus) -> Option<i32> {
    None
}
