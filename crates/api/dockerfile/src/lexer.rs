//! Splits input at unquoted whitespace. Quotes are preserved here and removed during variable
//! expansion.

use std::str::Chars;

/// Returns an iterator over the tokens of `text`.
pub fn tokenize(text: &str, escape: char) -> Tokens<'_> {
    Tokens { rest: text.chars(), escape }
}

/// Iterator returned by [`tokenize`].
pub struct Tokens<'a> {
    rest: Chars<'a>,
    escape: char,
}

impl<'a> Tokens<'a> {
    /// Returns the unconsumed input.
    pub fn rest(&self) -> &'a str {
        self.rest.as_str().trim_start()
    }
}

impl Iterator for Tokens<'_> {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        self.rest = self.rest.as_str().trim_start().chars();

        let mut token = String::new();
        let mut quote = None;
        while let Some(ch) = self.rest.next() {
            if ch == self.escape && quote != Some('\'') {
                token.push(ch);
                token.extend(self.rest.next());
                continue;
            }

            match quote {
                None if ch.is_whitespace() => return Some(token),
                None if ch == '"' || ch == '\'' => quote = Some(ch),
                Some(open) if ch == open => quote = None,
                _ => {}
            }
            token.push(ch);
        }

        (!token.is_empty()).then_some(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_and_escaped_whitespace_does_not_split() {
        let split = |text| tokenize(text, '\\').collect::<Vec<_>>();
        assert_eq!(split(r#" a="b c" d\ e  'f "g'h "#), [r#"a="b c""#, r"d\ e", r#"'f "g'h"#]);
        assert_eq!(split("  "), Vec::<String>::new());
        let mut tokens = tokenize("--a --b c  d", '\\');
        assert_eq!((tokens.next().as_deref(), tokens.rest()), (Some("--a"), "--b c  d"));
    }
}
