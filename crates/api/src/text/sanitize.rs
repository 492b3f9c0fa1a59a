//! Truncation and escaping of untrusted text from images, containers and registries, so that it is
//! safe to store and print.

use std::borrow::Cow;

/// Maximum length of a stored task message, in bytes.
pub const MAX_MESSAGE_LEN: usize = 1024;
/// Marker for the omitted part of a truncated string.
const ELLIPSIS: &str = " … ";

/// Truncates `text` to at most `max` bytes by removing the middle. The tail is preserved because
/// error messages put the root cause last.
pub fn truncate_middle(text: &mut String, max: usize) {
    if text.len() <= max {
        return;
    }

    let available = max.saturating_sub(ELLIPSIS.len());
    let head_len = available / 3 * 2;
    let tail_len = available - head_len;
    let head_end = text.floor_char_boundary(head_len);
    let tail_start = text.ceil_char_boundary(text.len() - tail_len);
    *text = format!("{}{ELLIPSIS}{}", &text[..head_end], &text[tail_start..]);
}

/// Formats an error for an API response, truncated to [`crate::limits::MAX_ERROR_BYTES`].
pub fn error_message(error: &impl std::fmt::Display) -> String {
    let mut message = error.to_string();
    truncate_middle(&mut message, crate::limits::MAX_ERROR_BYTES);
    message
}

/// Escapes control characters that a terminal would interpret. Newlines and tabs are preserved.
pub fn escape_control(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }

    let mut escaped = String::with_capacity(text.len());
    for ch in text.chars() {
        if needs_escape(ch) { escaped.extend(ch.escape_default()) } else { escaped.push(ch) }
    }
    Cow::Owned(escaped)
}

/// Like [`escape_control`], but also escapes newlines and tabs, for use in table cells.
pub fn escape_single_line(text: &str) -> Cow<'_, str> {
    if text.contains(['\n', '\t']) {
        Cow::Owned(escape_control(text).replace('\n', "\\n").replace('\t', "\\t"))
    } else {
        escape_control(text)
    }
}

/// Returns whether `ch` is a control character other than newline and tab, or a bidirectional
/// formatting character, which could be used to spoof output.
fn needs_escape(ch: char) -> bool {
    let is_bidi_control = matches!(
        ch,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    is_bidi_control || (ch.is_control() && ch != '\n' && ch != '\t')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_preserves_head_and_tail() {
        let mut text = format!("cannot read {}: it is too long", "ö".repeat(4 << 20));
        truncate_middle(&mut text, MAX_MESSAGE_LEN);
        assert!(
            text.len() <= MAX_MESSAGE_LEN && text.len() > MAX_MESSAGE_LEN - 8,
            "{}",
            text.len()
        );
        assert!(text.starts_with("cannot read ö") && text.ends_with("ö: it is too long"));
        let mut short = "task: non-zero exit (1)".to_owned();
        truncate_middle(&mut short, MAX_MESSAGE_LEN);
        assert_eq!(short, "task: non-zero exit (1)");
    }

    #[test]
    fn escapes_terminal_control_characters() {
        assert_eq!(escape_control("größe\n\tx"), "größe\n\tx");
        assert_eq!(escape_control("\x1b]0;x\x07\r"), "\\u{1b}]0;x\\u{7}\\r");
        assert_eq!(escape_control("a\u{202e}b\u{9b}1m"), "a\\u{202e}b\\u{9b}1m");
        assert_eq!(escape_single_line("a\nb\x08"), "a\\nb\\u{8}");
    }
}
