//! Parser for the `.env` file next to a Compose file, compatible with `docker compose`:
//! `KEY=value`, `export KEY=value`, quotes, comments, `$NAME` and `${NAME}` outside single quotes,
//! and `$$` for a literal dollar sign. Unlike `docker compose`, a reference to an unset variable is
//! preserved with a warning instead of being removed, because it may be part of a password.
//!
//! This module performs no I/O; `files` reads the file.

use std::collections::BTreeMap;

use crate::interpolate::{self, Interpolated};

/// Maximum total size of all values, in bytes. Without a limit, every line could double the size of
/// a value.
const MAX_TOTAL_SIZE: usize = 16 << 20;

/// A syntax error. Never includes a value, because env files contain passwords.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct DotenvError {
    /// Line number, starting at 1.
    pub line: usize,
    /// Description of the error.
    pub message: String,
}

/// A parsed `.env` file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dotenv {
    /// Entries in file order. The value is `None` for a key without `=`.
    pub entries: Vec<(String, Option<String>)>,
    /// Line numbers and warnings for unexpanded dollar signs that may be intended as variable
    /// references.
    pub warnings: Vec<(usize, String)>,
}

/// Parses a `.env` file. Variables are resolved from `env` first, then from earlier lines.
pub fn parse(text: &str, env: &BTreeMap<String, String>) -> Result<Dotenv, DotenvError> {
    let mut variables = env.clone();
    let mut file = Dotenv::default();
    // Some Windows editors start a file with a byte order mark.
    let mut parser = Parser {
        input: text.trim_start_matches('\u{feff}'),
        line: 1,
        remaining_budget: MAX_TOTAL_SIZE,
        warnings: Vec::new(),
    };

    while let Some((key, value)) = parser.next_entry(&variables)? {
        if let Some(value) = &value {
            variables.entry(key.clone()).or_insert_with(|| value.clone());
        }
        file.entries.push((key, value));
    }

    file.warnings = parser.warnings;
    Ok(file)
}

struct Parser<'a> {
    input: &'a str,
    line: usize,
    /// Remaining size budget for values, in bytes.
    remaining_budget: usize,
    warnings: Vec<(usize, String)>,
}

impl<'a> Parser<'a> {
    /// Returns the next key and its expanded value, or `None` at the end of the input.
    fn next_entry(
        &mut self,
        variables: &BTreeMap<String, String>,
    ) -> Result<Option<(String, Option<String>)>, DotenvError> {
        self.skip_blank_lines();
        if self.input.is_empty() {
            return Ok(None);
        }

        let start_line = self.line;
        let end = self.input.find(['=', '\n']).unwrap_or(self.input.len());
        let has_value = self.input[end..].starts_with('=');
        let key = self.consume(end).trim();
        let key = key.strip_prefix("export ").map_or(key, str::trim_start);
        let key = validate_key(key, start_line)?;

        if !has_value {
            return Ok(Some((key, None)));
        }

        self.consume(1);
        let value = match self.read_value(start_line)? {
            RawValue::SingleQuoted(text) => text.to_owned(),
            RawValue::Unquoted(text) => {
                self.expand(text, Escapes::Disabled, variables, start_line)?
            }
            RawValue::DoubleQuoted(text) => {
                self.expand(text, Escapes::Enabled, variables, start_line)?
            }
        };

        Ok(Some((key, Some(value))))
    }

    /// Returns `text` with all defined variables expanded.
    fn expand(
        &mut self,
        text: &str,
        escapes: Escapes,
        variables: &BTreeMap<String, String>,
        start_line: usize,
    ) -> Result<String, DotenvError> {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(index) = rest.find(['\\', '$']) {
            out.push_str(&rest[..index]);
            rest = &rest[index..];
            let (replacement, length) = match (escapes, rest.strip_prefix('\\')) {
                (Escapes::Enabled, Some(after)) => unescape(after),
                (Escapes::Disabled, Some(_)) => ("\\".to_owned(), 1),
                (_, None) => self.expand_placeholder(rest, variables, start_line)?,
            };
            out.push_str(&replacement);

            if out.len() > self.remaining_budget {
                let message =
                    format!("expanded values are longer than {MAX_TOTAL_SIZE} bytes in total");
                return Err(error(start_line, message));
            }
            rest = &rest[length..];
        }

        out.push_str(rest);
        self.remaining_budget = self.remaining_budget.saturating_sub(out.len());
        Ok(out)
    }

    /// Expands the placeholder at the start of `text`. Returns the value and the placeholder
    /// length.
    fn expand_placeholder(
        &mut self,
        text: &str,
        variables: &BTreeMap<String, String>,
        start_line: usize,
    ) -> Result<(String, usize), DotenvError> {
        if text.starts_with("$$") {
            return Ok(("$".into(), 2));
        }

        let Some(length) = interpolate::braced_length(text) else {
            return Ok(self.expand_unbraced(text, variables, start_line));
        };

        let raw = &text[..length];
        match interpolate::interpolate(raw, variables) {
            Ok(Interpolated { text, unset_variables, .. }) if unset_variables.is_empty() => {
                Ok((text, length))
            }
            Ok(result) => {
                for name in result.unset_variables {
                    let warning =
                        format!("variable {name} is not set: ${{{name}}} is left unexpanded");
                    self.warnings.push((start_line, warning));
                }
                Ok((raw.to_owned(), length))
            }
            // Text such as `${!x}` is not a reference, so its dollar sign is literal.
            Err(interpolate::InterpolateError::InvalidTemplate(_)) => Ok(("$".into(), 1)),
            Err(interpolate::InterpolateError::RequiredMissing { name, .. }) => {
                Err(error(start_line, format!("required variable {name} is not set")))
            }
            Err(err @ interpolate::InterpolateError::TooLong) => {
                Err(error(start_line, err.to_string()))
            }
        }
    }

    /// Expands a placeholder without braces. Warnings omit the name because it may be part of a
    /// password.
    fn expand_unbraced(
        &mut self,
        text: &str,
        variables: &BTreeMap<String, String>,
        start_line: usize,
    ) -> (String, usize) {
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let end = text[1..].find(|c| !is_name_char(c)).map_or(text.len(), |end| end + 1);
        let name = &text[1..end];

        if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
            return ("$".into(), 1);
        }

        if let Some(value) = variables.get(name) {
            return (value.clone(), end);
        }

        let warning = "dollar sign is treated literally because the variable it references is not \
                       set: use single quotes if this is intended";
        let warning = (start_line, warning.to_owned());
        if self.warnings.last() != Some(&warning) {
            self.warnings.push(warning);
        }
        ("$".into(), 1)
    }

    /// Skips blank lines and comments.
    fn skip_blank_lines(&mut self) {
        loop {
            let blank = self.input.len() - self.input.trim_start().len();
            self.consume(blank);
            if !self.input.starts_with('#') {
                return;
            }
            let end = self.input.find('\n').unwrap_or(self.input.len());
            self.consume(end);
        }
    }

    fn read_value(&mut self, start_line: usize) -> Result<RawValue<'a>, DotenvError> {
        let indent = self.input.len() - self.input.trim_start_matches([' ', '\t']).len();
        self.consume(indent);

        let text = match self.input.chars().next() {
            Some('\'') => RawValue::SingleQuoted(self.read_quoted('\'', start_line)?),
            Some('"') => RawValue::DoubleQuoted(self.read_quoted('"', start_line)?),
            _ => return Ok(RawValue::Unquoted(self.rest_of_line())),
        };

        let rest = self.rest_of_line();
        if rest.is_empty() {
            Ok(text)
        } else {
            Err(error(start_line, "unexpected characters after closing quote".into()))
        }
    }

    /// Reads a quoted string, which may span multiple lines.
    fn read_quoted(&mut self, quote: char, start_line: usize) -> Result<&'a str, DotenvError> {
        self.consume(1);

        let mut escaped = false;
        for (index, c) in self.input.char_indices() {
            if c == quote && !escaped {
                let inside = self.consume(index);
                self.consume(1);
                return Ok(inside);
            }
            // A backslash escapes only inside double quotes, and only if it is not escaped itself.
            escaped = quote == '"' && c == '\\' && !escaped;
        }
        Err(error(start_line, format!("unterminated {quote} quote")))
    }

    /// Reads the rest of the line, excluding any comment.
    fn rest_of_line(&mut self) -> &'a str {
        let end = self.input.find('\n').unwrap_or(self.input.len());
        let line = self.consume(end);

        // `#` starts a comment only at the start or after whitespace, so `a#b` is a value.
        let mut previous = ' ';
        for (index, c) in line.char_indices() {
            if c == '#' && previous.is_whitespace() {
                return line[..index].trim();
            }
            previous = c;
        }
        line.trim()
    }

    /// Consumes `length` bytes of input and updates the line number.
    fn consume(&mut self, length: usize) -> &'a str {
        let (head, rest) = self.input.split_at(length);
        self.line += head.matches('\n').count();
        self.input = rest;
        head
    }
}

/// An unexpanded value with its surrounding quotes removed.
enum RawValue<'a> {
    SingleQuoted(&'a str),
    Unquoted(&'a str),
    DoubleQuoted(&'a str),
}

/// Whether a backslash escapes the next character.
#[derive(Clone, Copy)]
enum Escapes {
    Enabled,
    Disabled,
}

/// Decodes the escape sequence for the input following a backslash. Returns the decoded string and
/// the sequence length, including the backslash.
fn unescape(after: &str) -> (String, usize) {
    let Some(next) = after.chars().next() else { return ("\\".into(), 1) };
    let replacement = match next {
        'n' => "\n".to_owned(),
        'r' => "\r".to_owned(),
        't' => "\t".to_owned(),
        '$' | '"' | '\\' => next.to_string(),
        other => format!("\\{other}"),
    };
    (replacement, 1 + next.len_utf8())
}

fn validate_key(key: &str, line: usize) -> Result<String, DotenvError> {
    let is_key_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    if !key.is_empty() && key.chars().all(is_key_char) {
        Ok(key.to_owned())
    } else {
        Err(error(
            line,
            "expected KEY=value, where KEY contains only letters, digits, _, - and .".into(),
        ))
    }
}

fn error(line: usize, message: String) -> DotenvError {
    DotenvError { line, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env() -> BTreeMap<String, String> {
        [("HOST".to_owned(), "db".to_owned())].into()
    }

    fn value(text: &str) -> Option<String> {
        let file = parse(text, &env()).unwrap();
        assert_eq!(file.entries.len(), 1, "{text:?}");
        file.entries[0].1.clone()
    }

    #[test]
    fn parses_all_line_forms() {
        for (text, expected) in [
            ("A=b", Some("b")),
            ("  export A = b ", Some("b")),
            ("A=", Some("")),
            ("A", None),
            ("A=b # c", Some("b")),
            ("A=#c", Some("")),
            ("A=b#c", Some("b#c")),
            ("A='b # ${HOST}'", Some("b # ${HOST}")),
            ("A=\"b # ${HOST}\" # c", Some("b # db")),
            ("A=\"x\\ty\\\"\\${HOST}\\q\"", Some("x\ty\"${HOST}\\q")),
            ("A='two\nlines'", Some("two\nlines")),
            ("A=${HOST}:${PORT:-1}", Some("db:1")),
            ("A=$HOST-1$HOST", Some("db-1db")),
            ("A=\"$HOST\\$HOST\"", Some("db$HOST")),
            ("A='$HOST$$'", Some("$HOST$$")),
            ("A=a$$HOST", Some("a$HOST")),
            ("A=a=b", Some("a=b")),
            ("\u{feff}# c\r\n\r\nA=b\r\n", Some("b")),
        ] {
            assert_eq!(value(text).as_deref(), expected, "{text:?}");
        }
    }

    #[test]
    fn preserves_unresolved_dollar_sign_with_warning() {
        for text in ["tiger$Forest9", "$apr1$Qx7d$abcDEF", "$HOSTS", "x$", "$5", "${}", "${"] {
            for quoted in [text.to_owned(), format!("\"{text}\"")] {
                let file = parse(&format!("B=1\nA={quoted}"), &env()).unwrap();
                assert_eq!(file.entries[1].1.as_deref(), Some(text));
                let lines: Vec<usize> = file.warnings.iter().map(|(line, _)| *line).collect();
                let is_variable_like = text.contains(['F', 'Q', 'H']);
                assert_eq!(lines, if is_variable_like { vec![2] } else { vec![] }, "{text}");
                assert!(!format!("{:?}", file.warnings).contains("Forest9"));
            }
        }
    }

    #[test]
    fn preserves_unset_placeholder_with_warning() {
        let file = parse("A=1\nB=x${NOPE}y\n", &env()).unwrap();
        assert_eq!(file.entries[1].1.as_deref(), Some("x${NOPE}y"));
        let expected = "variable NOPE is not set: ${NOPE} is left unexpanded";
        assert_eq!(file.warnings, [(2, expected.to_owned())]);
    }

    #[test]
    fn environment_overrides_earlier_lines() {
        let file = parse("HOST=file\nA=1\nB=${A}${HOST}\n", &env()).unwrap();
        assert_eq!(file.entries[2], ("B".to_owned(), Some("1db".to_owned())));
    }

    #[test]
    fn limits_exponential_expansion() {
        let mut text = "A0=0123456789\n".to_owned();
        (0..100).for_each(|n| text.push_str(&format!("A{}=$A{n}${{A{n}}}\n", n + 1)));
        let error = parse(&text, &env()).unwrap_err();
        assert!(error.line < 30 && error.message.contains("longer than"), "{error}");
    }

    #[test]
    fn errors_include_line_but_not_value() {
        for (text, expected) in [
            ("A=1\nB C=s3cret", "line 2: expected KEY=value"),
            ("A=1\n\n=s3cret", "line 3: expected KEY=value"),
            ("A='s3cret", "line 1: unterminated ' quote"),
            ("A='x' s3cret", "line 1: unexpected characters after closing quote"),
        ] {
            let message = parse(text, &env()).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{text:?}: {message}");
            assert!(!message.contains("s3cret"), "{message}");
        }
    }
}
