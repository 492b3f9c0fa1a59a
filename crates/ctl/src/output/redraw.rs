//! Redraws lines in place on a terminal.

use std::io;

use swarm_api::sanitize::{escape_control, escape_single_line};

/// Fallback terminal width in columns.
const DEFAULT_WIDTH: usize = 80;

/// Replaces the last `lines_drawn` lines with `messages`, which are permanent, and `lines`, which can be redrawn.
pub fn redraw<'a>(
    lines_drawn: usize,
    messages: &[String],
    lines: impl IntoIterator<Item = &'a String>,
) -> io::Result<()> {
    let width = terminal_size::terminal_size().map_or(DEFAULT_WIDTH, |(w, _)| usize::from(w.0));
    let mut text = String::new();
    if lines_drawn > 0 {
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
