//! Generates the user documentation from the schema.

use std::fmt::Write;

use super::{Key, Status, keys};

/// Markdown that precedes the table.
const INTRODUCTION: &str = include_str!("introduction.md");

/// Renders the support matrix published as `docs/compose.md`.
pub fn support_matrix() -> String {
    let mut text = INTRODUCTION.to_owned();
    for Key { path, status, note } in keys() {
        let status = match status {
            Status::Supported => "yes",
            Status::Ignored => "ignored",
            Status::SilentlyIgnored => "no effect",
            Status::Unsupported => "**unsupported**",
        };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "| `{path}` | {status} | {note} |");
    }
    text
}

#[cfg(test)]
mod tests {
    use expect_test::expect_file;

    /// Run with `UPDATE_EXPECT=1` to regenerate the document.
    #[test]
    fn support_matrix_is_up_to_date() {
        expect_file!["../../../../../docs/compose.md"].assert_eq(&super::support_matrix());
    }
}
