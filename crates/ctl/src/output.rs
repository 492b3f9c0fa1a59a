//! Output helpers. Results are written to stdout and diagnostics to stderr.
//!
//! Names, messages and labels originate from images, nodes and other users, so human-readable
//! output escapes control characters that a terminal would interpret. Output in an explicitly
//! requested format is written verbatim.

pub mod format;
pub mod json_progress;
pub mod listing;
pub mod partial_file;
pub mod record;
pub mod redraw;
pub mod table;
pub mod template;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};

use parking_lot::Mutex;
use swarm_api::text::sanitize::escape_control;

/// Prints a line to stdout, escaping control characters.
pub fn line(text: impl Display) -> io::Result<()> {
    multiline(&format!("{text}\n"))
}

/// Prints multi-line text to stdout, escaping control characters.
pub fn multiline(text: &str) -> io::Result<()> {
    write_bytes(escape_control(text).as_bytes())
}

/// Prints a line to stdout without escaping.
pub fn unescaped_line(text: impl Display) -> io::Result<()> {
    write_bytes(format!("{text}\n").as_bytes())
}

/// Writes raw bytes to stdout.
pub fn write_bytes(text: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text)?;
    out.flush()
}

/// Prints a message to stderr. Write errors are ignored because the message is not part of the
/// result.
pub fn diagnostic(text: impl Display) {
    let _ = writeln!(io::stderr().lock(), "{}", escape_control(&text.to_string()));
}

/// Prints a warning to stderr, with the prefix `warning:`.
pub fn warning(text: impl Display) {
    diagnostic(swarm_api::text::warning::with_prefix(&text.to_string()));
}

/// Prints the lines of warnings to stderr. Leaves out those that an earlier call has printed,
/// because a deployment checks some conditions both before and after its wait.
pub fn warnings(all: &[String]) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

    for line in all {
        if PRINTED.lock().insert(line.clone()) {
            warning(line);
        }
    }
}

/// Shortens `text` to at most `max_chars` characters, of which the last is `…` if any were cut.
pub fn ellipsize(text: &str, max_chars: usize) -> String {
    if text.chars().count() <= max_chars {
        return text.to_owned();
    }

    let kept: String = text.chars().take(max_chars - 1).collect();
    format!("{kept}…")
}

/// Formats seconds since the Unix epoch, such as `2026-01-02T15:04:05Z`. Returns an empty string if
/// the time is out of range.
pub fn format_time(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).map(|time| time.to_string()).unwrap_or_default()
}

/// Returns whether to use color: the stream is a terminal and `NO_COLOR` is unset or empty
/// (<https://no-color.org>).
pub fn supports_color(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Returns whether stdout is a terminal.
pub fn stdout_is_terminal() -> bool {
    io::stdout().is_terminal()
}
