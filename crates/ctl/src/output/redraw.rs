//! Redraws lines in place on a terminal.

use std::collections::BTreeMap;
use std::io;

use swarm_api::text::sanitize::{escape_control, escape_single_line};

/// Fallback terminal width in columns.
const DEFAULT_WIDTH: usize = 80;

/// Status lines that are redrawn on a terminal, and otherwise printed when they change.
pub struct StatusLines {
    is_terminal: bool,
    /// Number of lines to overwrite on the next redraw.
    lines_drawn: usize,
    /// Last printed text for each line key, used if stdout is not a terminal.
    last_lines: BTreeMap<String, String>,
}

impl StatusLines {
    /// Creates an empty display on stdout.
    pub fn new() -> Self {
        Self {
            is_terminal: super::stdout_is_terminal(),
            lines_drawn: 0,
            last_lines: BTreeMap::new(),
        }
    }

    /// Returns whether the lines are redrawn in place.
    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Prints `messages`, which are permanent, and replaces the status with `lines`, which are
    /// pairs of key and text.
    pub fn update(&mut self, messages: &[String], lines: Vec<(String, String)>) -> io::Result<()> {
        if self.is_terminal {
            let lines_drawn = std::mem::replace(&mut self.lines_drawn, lines.len());
            return redraw(lines_drawn, messages, lines.iter().map(|(_, line)| line));
        }

        for message in messages {
            super::line(message)?;
        }
        for (key, line) in lines {
            if self.last_lines.get(&key) != Some(&line) {
                super::line(&line)?;
                self.last_lines.insert(key, line);
            }
        }
        Ok(())
    }
}

/// Formats a progress bar of `width` characters, of which the fraction `done / total` is filled.
pub fn bar(width: usize, done: usize, total: usize) -> String {
    let filled = width * done / total;
    let tip = if filled < width { ">" } else { "" };
    let shaft = "=".repeat(filled.saturating_sub(tip.len()));

    format!("[{:<width$}]", shaft + tip)
}

/// Replaces the last `lines_drawn` lines with `messages`, which are permanent, and `lines`, which
/// can be redrawn.
pub fn redraw<'a>(
    lines_drawn: usize,
    messages: &[String],
    lines: impl IntoIterator<Item = &'a String>,
) -> io::Result<()> {
    let width =
        terminal_size::terminal_size().map_or(DEFAULT_WIDTH, |(width, _)| usize::from(width.0));

    let mut text = String::new();
    if lines_drawn > 0 {
        // Move the cursor up to the first line.
        text.push_str(&format!("\x1b[{lines_drawn}A"));
    }
    // Clear to the end of the screen because the new output may have fewer lines.
    text.push_str("\r\x1b[J");

    for line in messages {
        text.push_str(&format!("{}\n", escape_control(line)));
    }
    for line in lines {
        // Truncate to the terminal width because wrapped lines break the redraw.
        text.extend(escape_single_line(line).chars().take(width.saturating_sub(1)));
        text.push('\n');
    }
    super::write_bytes(text.as_bytes())
}
