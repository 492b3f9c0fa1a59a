//! Glob matching for paths and strings: `*`, `?`, `[a-z]`, and `**` for any number of directories.
//!
//! The matcher simulates an NFA instead of backtracking, so matching time is bounded by the pattern
//! length times the input length.

use std::str::Chars;

/// A pattern with an unterminated character class.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("syntax error in pattern {pattern}")]
pub struct GlobError {
    pattern: String,
}

/// A compiled glob pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Glob(Vec<Token>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Literal(char),
    /// `?`
    AnyChar,
    /// `*` in a path pattern: any characters within one path component.
    AnyInComponent,
    /// Any sequence of characters.
    AnySequence,
    /// Marks the next token as optional, so that `**/` can match zero directories.
    Optional,
    /// Any characters up to and including a slash.
    Directories,
    Class {
        is_negated: bool,
        ranges: Vec<(char, char)>,
    },
}

impl Glob {
    /// Parses a path pattern, in which `*` does not match `/`.
    pub fn parse_path_pattern(text: &str) -> Result<Self, GlobError> {
        Self::parse(text, true)
    }

    /// Parses a string pattern, in which `*` matches any character.
    pub fn parse_text_pattern(text: &str) -> Result<Self, GlobError> {
        Self::parse(text, false)
    }

    /// Returns whether `text` contains glob metacharacters.
    pub fn has_wildcards(text: &str) -> bool {
        text.contains(['*', '?', '['])
    }

    fn parse(text: &str, is_path: bool) -> Result<Self, GlobError> {
        let mut tokens = Vec::new();
        let mut rest = text.chars();
        while let Some(ch) = rest.next() {
            let token = match ch {
                '*' if !is_path => Token::AnySequence,
                '*' if rest.as_str().starts_with('*') => {
                    rest = rest.as_str().trim_start_matches('*').chars();
                    if rest.as_str().starts_with('/') {
                        rest.next();
                        tokens.push(Token::Optional);
                        Token::Directories
                    } else {
                        Token::AnySequence
                    }
                }
                '*' => Token::AnyInComponent,
                '?' => Token::AnyChar,
                '[' => {
                    parse_class(&mut rest).ok_or_else(|| GlobError { pattern: text.to_owned() })?
                }
                '\\' => Token::Literal(rest.next().unwrap_or('\\')),
                ch => Token::Literal(ch),
            };
            tokens.push(token);
        }
        Ok(Self(tokens))
    }

    /// Returns whether the pattern matches all of `text`.
    pub fn matches(&self, text: &str) -> bool {
        self.matching_prefix_lengths(text.chars()).last() == Some(&text.len())
    }

    /// Returns the byte lengths of all matching prefixes of the input, shortest first.
    pub fn matching_prefix_lengths(&self, chars: impl Iterator<Item = char>) -> Vec<usize> {
        // State `n` is active if the first `n` tokens match the input so far.
        let final_state = self.0.len();
        let mut active_states = vec![false; final_state + 1];
        self.activate(&mut active_states, 0);

        let mut lengths = Vec::new();
        if active_states[final_state] {
            lengths.push(0);
        }

        let mut length = 0;
        let mut next_states = active_states.clone();
        for ch in chars {
            next_states.fill(false);
            for (state, token) in self.0.iter().enumerate() {
                if !active_states[state] {
                    continue;
                }
                if token.can_repeat(ch) {
                    self.activate(&mut next_states, state);
                }
                if token.accepts(ch) {
                    self.activate(&mut next_states, state + 1);
                }
            }
            std::mem::swap(&mut active_states, &mut next_states);

            length += ch.len_utf8();
            if active_states[final_state] {
                lengths.push(length);
            } else if !active_states.contains(&true) {
                break;
            }
        }
        lengths
    }

    /// Returns a pattern that matches the reversed input. Only valid for string patterns.
    pub fn reversed(&self) -> Self {
        Self(self.0.iter().rev().cloned().collect())
    }

    /// Returns a pattern that can start matching at any offset.
    pub fn unanchored(&self) -> Self {
        Self(std::iter::once(Token::AnySequence).chain(self.0.iter().cloned()).collect())
    }

    /// Activates `state` and every state reachable from it without consuming input.
    fn activate(&self, active_states: &mut [bool], state: usize) {
        let mut stack = vec![state];
        while let Some(state) = stack.pop() {
            if std::mem::replace(&mut active_states[state], true) {
                continue;
            }
            match self.0.get(state) {
                Some(Token::AnyInComponent | Token::AnySequence) => stack.push(state + 1),
                Some(Token::Optional) => stack.extend([state + 1, state + 2]),
                _ => {}
            }
        }
    }
}

impl Token {
    /// Returns whether the token can consume `ch` and continue matching.
    fn can_repeat(&self, ch: char) -> bool {
        match self {
            Self::AnyInComponent => ch != '/',
            Self::AnySequence | Self::Directories => true,
            _ => false,
        }
    }

    /// Returns whether consuming `ch` completes the token.
    fn accepts(&self, ch: char) -> bool {
        match self {
            Self::Literal(literal) => *literal == ch,
            Self::AnyChar => ch != '/',
            Self::Directories => ch == '/',
            Self::Class { is_negated, ranges } => {
                let in_range = ranges.iter().any(|(first, last)| (*first..=*last).contains(&ch));
                ch != '/' && in_range != *is_negated
            }
            Self::AnyInComponent | Self::AnySequence | Self::Optional => false,
        }
    }
}

/// Parses a character class such as `[a-z]`, starting after the opening bracket.
fn parse_class(rest: &mut Chars<'_>) -> Option<Token> {
    let is_negated = rest.as_str().starts_with(['^', '!']);
    if is_negated {
        rest.next();
    }

    let mut ranges = Vec::new();
    loop {
        let first = match rest.next()? {
            ']' if !ranges.is_empty() => return Some(Token::Class { is_negated, ranges }),
            '\\' => rest.next()?,
            ch => ch,
        };

        let mut last = first;
        if rest.as_str().starts_with('-') && !rest.as_str().starts_with("-]") {
            rest.next();
            last = rest.next()?;
        }
        ranges.push((first, last));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn globs_match_expected_paths() {
        for (pattern, matching, non_matching) in [
            ("*.go", "main.go", "a/main.go"),
            ("a/*/c", "a/b/c", "a/b/b/c"),
            ("**/*.go", "a/b/main.go", "a/b/main.c"),
            ("**/*.go", "main.go", "main"),
            ("**/b", "a/b", "ab"),
            ("a/**", "a/b/c", "b/a"),
            ("a/**/c", "a/c", "a/bc"),
            ("file?", "file1", "file"),
            ("[a-c]x", "bx", "dx"),
            ("[^a-c]x", "dx", "bx"),
            ("\\*", "*", "x"),
        ] {
            let glob = Glob::parse_path_pattern(pattern).unwrap();
            assert!(glob.matches(matching), "{pattern} {matching}");
            assert!(!glob.matches(non_matching), "{pattern} {non_matching}");
        }
        assert!(Glob::parse_path_pattern("[a").is_err());
        assert!(Glob::parse_text_pattern("/usr/*").unwrap().matches("/usr/a/b"));
        assert_eq!(
            Glob::parse_text_pattern("a*b").unwrap().matching_prefix_lengths("a\u{e4}bxbc".chars()),
            [4, 6]
        );
    }

    #[test]
    fn pathological_pattern_does_not_backtrack() {
        let glob = Glob::parse_path_pattern(&"*a".repeat(500)).unwrap();
        assert!(!glob.matches(&"a".repeat(499)));
    }
}
