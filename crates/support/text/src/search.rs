//! The search in log lines, which nodes and clients share. It finds literal text in any case, as a
//! terminal shows the line: color codes are neither found nor in the way.

use regex::bytes::{Regex, RegexBuilder};

/// Maximum length of the text in bytes.
const MAX_TEXT_BYTES: usize = 1000;
/// Pattern for the part of a color code that follows the escape character.
pub const COLOR_CODE: &str = r"\[[0-9;:?]*[A-Za-z]";

/// Error for a text that no line can contain, or that is too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid search text: expected one line of at most {MAX_TEXT_BYTES} bytes")]
pub struct InvalidSearch;

/// A text to find.
#[derive(Debug, Clone)]
pub struct Search {
    text: Regex,
    color_code: Regex,
}

impl Search {
    /// Validates `text`, which is much cheaper than [`Self::new`].
    pub fn check(text: &str) -> Result<(), InvalidSearch> {
        if text.len() > MAX_TEXT_BYTES || text.contains('\n') { Err(InvalidSearch) } else { Ok(()) }
    }

    /// Returns `None` for an empty text, which selects every line.
    pub fn new(text: &str) -> Result<Option<Self>, InvalidSearch> {
        Self::check(text)?;
        if text.is_empty() {
            return Ok(None);
        }

        let color_code = Regex::new(&format!(r"\x1b{COLOR_CODE}")).map_err(|_| InvalidSearch)?;
        Ok(Some(Self { text: in_any_case(&regex::escape(text))?, color_code }))
    }

    /// Returns whether `line` contains the text.
    pub fn is_match(&self, line: &[u8]) -> bool {
        self.text.is_match(&self.color_code.replace_all(line, b"".as_slice()))
    }
}

/// Compiles a pattern that ignores case as a [`Search`] does.
pub fn in_any_case(pattern: &str) -> Result<Regex, InvalidSearch> {
    RegexBuilder::new(pattern).case_insensitive(true).build().map_err(|_| InvalidSearch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_text_that_a_terminal_shows() {
        let line = "\x1b[1;31mERROR\x1b[0m: Größe (a.b)".as_bytes();
        let finds = |text| Search::new(text).unwrap().unwrap().is_match(line);

        assert!(finds("error: grÖße") && finds("(a.b"));
        assert!(!finds("31m") && !finds("e.*r"));
    }

    #[test]
    fn accepts_one_line_up_to_the_limit() {
        assert!(Search::new("").unwrap().is_none());
        assert!(Search::new(&"k".repeat(MAX_TEXT_BYTES)).is_ok());
        assert!(Search::new(&"k".repeat(MAX_TEXT_BYTES + 1)).is_err());
        assert!(Search::new("a\nb").is_err());
    }
}
