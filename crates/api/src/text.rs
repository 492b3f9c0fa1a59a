//! Makes text from images, containers and registries safe to store and to print: it is shortened, and control characters
//! are escaped.

use std::borrow::Cow;

/// Longest message that is stored for a task, in bytes: a few sentences.
pub const MESSAGE_MAX: usize = 1024;
/// Replaces the part that was left out.
const GAP: &str = " … ";

/// Shortens `text` to at most `max` bytes. Its beginning and its end stay: errors say last what was wrong.
pub fn shorten(text: &mut String, max: usize) {
    if text.len() <= max {
        return;
    }
    let room = max.saturating_sub(GAP.len());
    let head = text.floor_char_boundary(room / 3 * 2);
    let tail = text.ceil_char_boundary(text.len() - (room - room / 3 * 2));
    *text = format!("{}{GAP}{}", &text[..head], &text[tail..]);
}

/// Formats an error for an API response, shortened to [`crate::limits::ERROR_BYTES`].
pub fn error_message(error: &impl std::fmt::Display) -> String {
    let mut message = error.to_string();
    shorten(&mut message, crate::limits::ERROR_BYTES);
    message
}

/// Escapes control characters, which a terminal would obey. Line ends and tabs stay.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_obeyed) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_obeyed(letter) { shown.extend(letter.escape_default()) } else { shown.push(letter) }
    }
    Cow::Owned(shown)
}

/// Escapes line ends and tabs too, for a cell of a table.
pub fn on_one_line(text: &str) -> Cow<'_, str> {
    if text.contains(['\n', '\t']) {
        Cow::Owned(printable(text).replace('\n', "\\n").replace('\t', "\\t"))
    } else {
        printable(text)
    }
}

/// Whether a terminal would obey the character: control characters, and those that change the direction of text, with which
/// a line can look like another one.
fn is_obeyed(letter: char) -> bool {
    let turns = matches!(
        letter,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    turns || (letter.is_control() && letter != '\n' && letter != '\t')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_keeps_its_beginning_and_its_end() {
        let mut text = format!("cannot read {}: it is too long", "ö".repeat(4 << 20));
        shorten(&mut text, MESSAGE_MAX);
        assert!(text.len() <= MESSAGE_MAX && text.len() > MESSAGE_MAX - 8, "{}", text.len());
        assert!(text.starts_with("cannot read ö") && text.ends_with("ö: it is too long"));
        let mut short = "task: non-zero exit (1)".to_owned();
        shorten(&mut short, MESSAGE_MAX);
        assert_eq!(short, "task: non-zero exit (1)");
    }

    #[test]
    fn a_terminal_obeys_nothing_of_a_foreign_text() {
        assert_eq!(printable("größe\n\tx"), "größe\n\tx");
        assert_eq!(printable("\x1b]0;x\x07\r"), "\\u{1b}]0;x\\u{7}\\r");
        assert_eq!(printable("a\u{202e}b\u{9b}1m"), "a\\u{202e}b\\u{9b}1m");
        assert_eq!(on_one_line("a\nb\x08"), "a\\nb\\u{8}");
    }
}
