//! Running other programs.

use std::io;
use std::process::Command;

/// Unlike `cmd /c start`, Explorer does not interpret the characters of a path.
pub const OPEN_PROGRAM: &str = "explorer";

/// Fails, because Windows cannot replace a process.
pub fn exec(_command: &mut Command) -> io::Error {
    io::ErrorKind::Unsupported.into()
}
