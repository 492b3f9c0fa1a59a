//! Running other programs.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Program that opens the file in its argument with the user's default application.
pub const OPEN_PROGRAM: &str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };

/// Replaces this process with `command`. Returns only if that fails.
pub fn exec(command: &mut Command) -> io::Error {
    command.exec()
}
