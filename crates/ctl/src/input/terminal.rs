//! Prompts for input on the terminal or reads it from stdin.

use std::io::{self, BufRead, IsTerminal};

use anyhow::Result;
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};

use crate::output;

/// Reads a line with echo disabled. The prompt is printed only if stdin is a terminal.
pub fn prompt_password(prompt: &str) -> Result<String> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        return read_line();
    }

    output::diagnostic(prompt);
    let original = tcgetattr(&stdin)?;
    let mut no_echo = original.clone();
    no_echo.local_flags.remove(LocalFlags::ECHO);
    tcsetattr(&stdin, SetArg::TCSAFLUSH, &no_echo)?;

    let result = read_line();
    tcsetattr(&stdin, SetArg::TCSAFLUSH, &original)?;
    result
}

/// Reads a line. The prompt is printed only if stdin is a terminal.
pub fn prompt_line(prompt: &str) -> Result<String> {
    if io::stdin().is_terminal() {
        output::diagnostic(prompt);
    }
    read_line()
}

/// Reads a line from stdin, without surrounding whitespace.
pub fn read_line() -> Result<String> {
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    Ok(line.trim().to_owned())
}
