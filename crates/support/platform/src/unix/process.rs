//! Running other programs.

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};

/// Program that opens the file in its argument with the user's default application.
pub const OPEN_PROGRAM: &str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };

/// Replaces this process with `command`. Returns only if that fails.
pub fn exec(command: &mut Command) -> io::Error {
    command.exec()
}

/// Returns the number of the signal that has terminated a process.
pub fn exit_signal(status: ExitStatus) -> Option<i32> {
    status.signal()
}
