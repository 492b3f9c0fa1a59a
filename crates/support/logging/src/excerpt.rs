//! Truncates untrusted text for use in messages, such as archive entry names and registry
//! responses.
//!
//! Messages are sent to managers, logs and terminals, so they include only a prefix of the text,
//! with control characters escaped.

/// Maximum length of an excerpt in bytes, before escaping.
const MAX_LEN: usize = 100;

/// Returns a single-line prefix of `text`. A trailing `…` indicates truncation.
pub fn excerpt(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    let prefix = String::from_utf8_lossy(&text[..text.len().min(MAX_LEN)]);
    let is_truncated = text.len() > MAX_LEN;
    // Drop the last character if truncation split it.
    let trimmed =
        if is_truncated { prefix.trim_end_matches(char::REPLACEMENT_CHARACTER) } else { &prefix };

    let mut excerpt = String::with_capacity(trimmed.len());
    for ch in trimmed.chars() {
        if ch.is_control() {
            excerpt.extend(ch.escape_default());
        } else {
            excerpt.push(ch);
        }
    }

    if is_truncated {
        excerpt.push('…');
    }
    excerpt
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncates_only_long_text() {
        assert_eq!(excerpt("etc/größe"), "etc/größe");
        assert_eq!(excerpt("x".repeat(2 << 20)), format!("{}…", "x".repeat(100)));
        assert_eq!(excerpt(format!("x{}", "ö".repeat(60))), format!("x{}…", "ö".repeat(49)));
    }

    #[test]
    fn escapes_control_characters() {
        assert_eq!(excerpt("a\x1b[2J\nb"), "a\\u{1b}[2J\\nb");
    }
}
