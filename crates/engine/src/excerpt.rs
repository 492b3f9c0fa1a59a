//! Shortens untrusted text for messages, such as names in archives and answers of registries.
//!
//! Messages go to managers, logs and terminals. Therefore they contain only the beginning of such a text, without control
//! characters.

/// Most bytes of the text that are kept.
const MAX_LEN: usize = 100;

/// The beginning of `text` on one line. `…` marks an omitted rest.
pub(crate) fn excerpt(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    let prefix = String::from_utf8_lossy(&text[..text.len().min(MAX_LEN)]);
    let is_truncated = text.len() > MAX_LEN;
    // The cut may have split the last character, which is then left out.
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
