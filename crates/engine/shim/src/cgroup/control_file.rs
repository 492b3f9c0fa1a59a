//! Writes the control files of a cgroup.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// Writes `value` to an existing control file of the cgroup directory `group`. An error names the
/// file and the value, and keeps the kind that the kernel reported.
pub fn write(group: &Path, file: &str, value: impl Display) -> io::Result<()> {
    let text = value.to_string();
    let opened = File::options().write(true).truncate(true).open(group.join(file));
    opened.and_then(|mut opened| opened.write_all(text.as_bytes())).map_err(|error| {
        io::Error::new(error.kind(), format!("failed to write {text:?} to {file}: {error}"))
    })
}
