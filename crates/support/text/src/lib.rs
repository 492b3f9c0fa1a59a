//! Decodes the text files that users save. A file is UTF-8, unless its byte order mark says UTF-16,
//! which Windows PowerShell writes. The mark is never part of the text, and no encoding is guessed.
//! See <https://encoding.spec.whatwg.org/#decode>.
//!
//! The data of a secret or config that is mounted as a file is not text, and is never decoded.
//!
//! [`search`] finds a user's text in log lines.
#![forbid(unsafe_code)]

pub mod search;

use std::borrow::Cow;
use std::io;

/// The character that a byte order mark is when it is read as text.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// Error for bytes that are not text. Never includes the bytes, which may be part of a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {}", Self::REASON)]
pub struct NotText {
    /// Line number, starting at 1.
    pub line: usize,
}

impl NotText {
    /// The message without the line.
    pub const REASON: &str = "found bytes that are not text: save the file as UTF-8, and retype \
                              any damaged character";
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes a file, with U+FFFD in place of invalid bytes. This suits a parser that skips comments,
/// and calls [`check`] for its values.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    encoding_rs::UTF_8.decode(bytes).0
}

/// Fails if `text` has a NUL, as UTF-16 without a mark does, or U+FFFD. That character stands for
/// lost bytes, also if a browser or an editor has decoded the file.
pub fn check(text: &str) -> Result<(), NotText> {
    match text.find(['\0', char::REPLACEMENT_CHARACTER]) {
        Some(offset) => Err(NotText { line: 1 + text[..offset].matches('\n').count() }),
        None => Ok(()),
    }
}

/// Decodes a file. Fails if any part is not text.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let text = decode_lossy(bytes);
    check(&text)?;
    Ok(text.into_owned())
}

/// Like [`decode`], but a line that starts with `#` can have any bytes.
pub fn decode_with_comments(bytes: &[u8]) -> Result<String, NotText> {
    let text = decode_lossy(bytes);
    for (line, content) in (1..).zip(text.lines()) {
        if !content.trim_start().starts_with('#') {
            check(content).map_err(|_| NotText { line })?;
        }
    }
    Ok(text.into_owned())
}

/// Decodes a password or a token, without the line ends that follow it.
pub fn decode_credential(bytes: &[u8]) -> Result<String, NotText> {
    let mut text = decode(bytes)?;
    text.truncate(text.trim_end_matches(['\r', '\n']).len());
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn credential_has_no_mark_or_line_end() {
        for end in ["", "\n", "\r\n", "\r", "\r\n\r\n"] {
            let marked = format!("\u{feff} größe 🔑 {end}");
            for bytes in [
                format!(" größe 🔑 {end}").into_bytes(),
                utf16(&marked, u16::to_le_bytes),
                utf16(&marked, u16::to_be_bytes),
                marked.into_bytes(),
            ] {
                assert_eq!(decode_credential(&bytes).unwrap(), " größe 🔑 ", "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_their_line() {
        assert_eq!(decode(b"a\r\nGr\xf6\xdfe\r\n"), Err(NotText { line: 2 }));
        assert_eq!(decode(&utf16("a\nb", u16::to_le_bytes)), Err(NotText { line: 1 }));
        assert_eq!(decode_credential(b"#\xf6"), Err(NotText { line: 1 }));
    }

    #[test]
    fn only_comments_can_have_any_bytes() {
        assert!(decode_with_comments(b" # Gr\xf6\xdfe\na\n").unwrap().ends_with("e\na\n"));
        assert_eq!(decode_with_comments(b"# \xf6\na # \xf6"), Err(NotText { line: 2 }));
    }
}
