//! Pattern filters. Patterns are compiled once per request, with limits on their count, length and
//! compiled size.

use regex::bytes::{Regex, RegexBuilder};

use super::{FilterError, FilterSet, Result};

/// Maximum number of expensive values (regular expressions, globs and port ranges) per filter.
pub(super) const MAX_PATTERNS: usize = 64;
/// Maximum pattern length in bytes. Exceeds the length of any name.
pub(super) const MAX_PATTERN_LEN: usize = 512;
/// Memory limit in bytes for a compiled expression and for its cache.
const MAX_COMPILED_SIZE: usize = 64 << 10;

/// Characters with a special meaning in a regular expression.
const METACHARACTERS: [char; 14] =
    ['\\', '.', '+', '*', '?', '(', ')', '|', '[', ']', '{', '}', '^', '$'];

/// The compiled values of a filter. A string matches if it equals a value, or if a value matches
/// any part of it.
#[derive(Debug)]
pub struct Patterns<'a> {
    /// Values without special characters.
    literals: Vec<&'a str>,
    /// Regular expressions with their source text. An invalid expression is `None` and, as in
    /// Docker, matches only a string equal to its source.
    expressions: Vec<(&'a str, Option<Regex>)>,
}

impl Patterns<'_> {
    /// Returns whether `text` matches. A filter without values matches every string.
    pub fn matches(&self, text: &str) -> bool {
        if self.literals.is_empty() && self.expressions.is_empty() {
            return true;
        }
        self.literals.iter().any(|literal| text.contains(literal))
            || self.expressions.iter().any(|(source, regex)| {
                *source == text
                    || regex.as_ref().is_some_and(|regex| regex.is_match(text.as_bytes()))
            })
    }
}

impl FilterSet {
    /// Compiles the values of `key` as regular expressions. Fails if they exceed the limits.
    pub fn patterns(&self, key: &str) -> Result<Patterns<'_>> {
        let values = self.values(key).iter().map(String::as_str);
        let (sources, literals): (Vec<_>, _) =
            values.partition(|value| value.contains(METACHARACTERS));
        check_limits(key, &sources)?;

        let mut expressions = Vec::new();
        for source in sources {
            expressions.push((source, compile(key, source)?));
        }
        Ok(Patterns { literals, expressions })
    }

    /// Returns the uncompiled values of `key`, for filters that use another pattern syntax. Fails
    /// if they exceed the limits.
    pub fn checked_patterns(&self, key: &str) -> Result<&[String]> {
        check_limits(key, self.values(key))?;
        Ok(self.values(key))
    }
}

fn check_limits(key: &str, patterns: &[impl AsRef<str>]) -> Result<()> {
    if patterns.len() > MAX_PATTERNS {
        return Err(FilterError::TooManyPatterns { key: key.to_owned(), count: patterns.len() });
    }

    let longest = patterns.iter().map(|pattern| pattern.as_ref().len()).max().unwrap_or(0);
    if longest > MAX_PATTERN_LEN {
        return Err(FilterError::PatternTooLong { key: key.to_owned(), bytes: longest });
    }
    Ok(())
}

/// Compiles `pattern` with Unicode disabled, because case-folding a Unicode class takes
/// milliseconds before any size limit applies. `\w` and `\d` are ASCII classes in Docker too.
/// Returns `None` if the pattern is invalid.
fn compile(key: &str, pattern: &str) -> Result<Option<Regex>> {
    if needs_unicode(pattern) {
        return Err(FilterError::UnicodePattern {
            key: key.to_owned(),
            pattern: pattern.to_owned(),
        });
    }

    let mut builder = RegexBuilder::new(pattern);
    builder.unicode(false).size_limit(MAX_COMPILED_SIZE).dfa_size_limit(MAX_COMPILED_SIZE);
    match builder.build() {
        Ok(regex) => Ok(Some(regex)),
        Err(regex::Error::CompiledTooBig(_)) => {
            Err(FilterError::PatternTooComplex { key: key.to_owned(), pattern: pattern.to_owned() })
        }
        Err(_) => Ok(None),
    }
}

/// Returns whether the pattern contains `\p`, `\P` or a flag group that re-enables Unicode.
fn needs_unicode(pattern: &str) -> bool {
    if pattern.contains("\\p") || pattern.contains("\\P") {
        return true;
    }

    // Verbose mode (`x`) is rejected too, because it would allow a later `u` flag to be hidden
    // behind whitespace. Docker supports neither flag.
    pattern.split("(?").skip(1).any(|group| {
        let mut flags = group.chars().take_while(|c| c.is_ascii_alphabetic() || *c == '-');
        flags.any(|flag| matches!(flag, 'u' | 'x'))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn matches(values: &[&str], text: &str) -> Result<bool> {
        let filters = FilterSet::from_json(&json!({"name": values}).to_string(), &["name"])?;
        Ok(filters.patterns("name")?.matches(text))
    }

    #[test]
    fn names_match_literally_or_as_expressions() {
        for value in ["^we.$", "e", r"(?i)^\w{1,64}B$", "^/?web$", "web|db", "^[a-z]{1,255}$"] {
            assert_eq!(matches(&[value, "x"], "web"), Ok(true), "{value}");
        }
        assert_eq!(matches(&["^we$", "db"], "web"), Ok(false));
        assert_eq!(matches(&["a(b"], "a(b"), Ok(true));
        assert_eq!(matches(&[], "anything"), Ok(true));
        assert_eq!(matches(&["db"; 1000], "web"), Ok(false), "literals are cheap");
    }

    #[test]
    fn expensive_patterns_are_rejected() {
        let long = ".".repeat(MAX_PATTERN_LEN + 1);
        for (values, expected) in [
            (&[r"\pL{150}"][..], "Unicode"),
            (&[r"(?iu)[\x00-\x{10FFFF}]"], "Unicode"),
            (&[r"(?x)( ?iu)\w"], "Unicode"),
            (&["((a{100}){100}){100}"], "too complex"),
            (&["a."; MAX_PATTERNS + 1], "65 patterns"),
            (&[long.as_str()], "513 bytes"),
        ] {
            let error = matches(values, "web").unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
