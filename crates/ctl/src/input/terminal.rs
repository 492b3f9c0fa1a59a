//! Prompts for input on the terminal or reads it from stdin.

use std::io::{self, BufRead, IsTerminal};

use anyhow::{Context, Result};
use swarm_platform::terminal::InputMode;

use crate::output;

/// Reads a line with echo disabled. The prompt is printed only if stdin is a terminal.
pub fn prompt_password(prompt: &str) -> Result<String> {
    if !io::stdin().is_terminal() {
        return read_line();
    }

    output::diagnostic(prompt);
    let _hidden = InputMode::hidden()?;
    read_line()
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
    let mut line = Vec::new();
    io::stdin().lock().read_until(b'\n', &mut line)?;
    Ok(swarm_text::decode(&line).context("failed to read stdin")?.trim().to_owned())
}
