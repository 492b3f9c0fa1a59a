//! Output of the process. Results go to stdout, messages about them to stderr.
//!
//! Names, messages and labels come from images, nodes and other users. Readable output therefore escapes control
//! characters, which a terminal would obey; output in a requested format is exact.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};

use swarm_api::sanitize::escape_control;

/// Prints one line of readable output.
pub fn line(text: impl Display) -> io::Result<()> {
    multiline(&format!("{text}\n"))
}

/// Prints lines of readable output.
pub fn multiline(text: &str) -> io::Result<()> {
    raw(escape_control(text).as_bytes())
}

/// Prints one line in a requested format, unchanged.
pub fn verbatim(text: impl Display) -> io::Result<()> {
    raw(format!("{text}\n").as_bytes())
}

/// Prints bytes unchanged.
pub fn raw(text: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text)?;
    out.flush()
}

/// Prints a message on stderr. Errors are ignored, because the message is not part of the result.
pub fn diagnostic(text: impl Display) {
    let _ = writeln!(io::stderr().lock(), "{}", escape_control(&text.to_string()));
}

/// Whether colours can be seen on this stream, and the user has nothing against them (<https://no-color.org>).
pub fn supports_color(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Whether stdout is a terminal that can be drawn on.
pub fn is_terminal() -> bool {
    io::stdout().is_terminal()
}
