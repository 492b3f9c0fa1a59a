//! Parses the `.env` file beside a compose file, as `docker compose` does: `KEY=value`, `export KEY=value`, quotes,
//! comments, `$NAME` and `${NAME}` outside of single quotes, `$$` for a dollar sign. One thing differs: a name that is not
//! set stays as written and is reported, where `docker compose` removes it, because it may be part of a password.
//!
//! Pure; `files` reads the file.

use std::collections::BTreeMap;

use crate::interpolate::{self, Interpolated};

/// Most bytes of all values. Each line may double what the one before it has made.
const MAX_TOTAL_SIZE: usize = 16 << 20;

/// A wrong line. It never shows a value: env files hold passwords.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct DotenvError {
    /// From 1.
    pub line: usize,
    /// What is wrong with it.
    pub message: String,
}

/// What the file says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dotenv {
    /// The lines in order; a key alone has no value.
    pub entries: Vec<(String, Option<String>)>,
    /// Dollar signs that stayed although a variable may have been meant: the line, and an explanation.
    pub warnings: Vec<(usize, String)>,
}

/// Parses the text. Variables are looked up in `env`, then in the lines before.
pub fn parse(text: &str, env: &BTreeMap<String, String>) -> Result<Dotenv, DotenvError> {
    let mut variables = env.clone();
    let mut file = Dotenv::default();
    let mut parser = Parser {
        text: text.trim_start_matches('\u{feff}'),
        line: 1,
        remaining: MAX_TOTAL_SIZE,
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
    text: &'a str,
    line: usize,
    /// Bytes that values may have yet.
    remaining: usize,
    warnings: Vec<(usize, String)>,
}

impl<'a> Parser<'a> {
    fn next_entry(
        &mut self,
        variables: &BTreeMap<String, String>,
    ) -> Result<Option<(String, Option<String>)>, DotenvError> {
        self.skip_blank_lines();
        if self.text.is_empty() {
            return Ok(None);
        }
        let start_line = self.line;
        let end = self.text.find(['=', '\n']).unwrap_or(self.text.len());
        let has_value = self.text[end..].starts_with('=');
        let key = self.take(end).trim();
        let key = key.strip_prefix("export ").map_or(key, str::trim_start);
        let key = validate_key(key, start_line)?;
        if !has_value {
            return Ok(Some((key, None)));
        }
        self.take(1);
        let value = match self.value(start_line)? {
            RawValue::Literal(text) => text.to_owned(),
            RawValue::Plain(text) => self.expand(text, Escapes::Disabled, variables, start_line)?,
            RawValue::Quoted(text) => self.expand(text, Escapes::Enabled, variables, start_line)?,
        };
        Ok(Some((key, Some(value))))
    }

    /// The value with each variable that is set filled in.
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
                (_, None) => self.placeholder(rest, variables, start_line)?,
            };
            out.push_str(&replacement);
            if out.len() > self.remaining {
                let message =
                    format!("with this one, the values are longer than {MAX_TOTAL_SIZE} bytes");
                return Err(error(start_line, message));
            }
            rest = &rest[length..];
        }
        out.push_str(rest);
        self.remaining = self.remaining.saturating_sub(out.len());
        Ok(out)
    }

    /// The value of the variable at the beginning of `text`, and the length of its placeholder.
    fn placeholder(
        &mut self,
        text: &str,
        variables: &BTreeMap<String, String>,
        start_line: usize,
    ) -> Result<(String, usize), DotenvError> {
        if text.starts_with("$$") {
            return Ok(("$".into(), 2));
        }
        let Some(length) = interpolate::braced_length(text) else {
            return Ok(self.unbraced(text, variables, start_line));
        };
        let raw = &text[..length];
        match interpolate::interpolate(raw, variables) {
            Ok(Interpolated { text, missing, .. }) if missing.is_empty() => Ok((text, length)),
            Ok(result) => {
                self.warnings.extend(result.missing.into_iter().map(|name| {
                    (
                        start_line,
                        format!("the variable {name} is not set: ${{{name}}} stays as it is"),
                    )
                }));
                Ok((raw.to_owned(), length))
            }
            Err(interpolate::InterpolateError::InvalidTemplate(_)) => Ok(("$".into(), 1)),
            Err(interpolate::InterpolateError::RequiredMissing { name, .. }) => {
                Err(error(start_line, format!("the required variable {name} is not set")))
            }
            Err(err @ interpolate::InterpolateError::TooLong) => {
                Err(error(start_line, err.to_string()))
            }
        }
    }

    /// The same for a dollar sign without braces. Messages do not show what follows it, which may be part of a password.
    fn unbraced(
        &mut self,
        text: &str,
        variables: &BTreeMap<String, String>,
        start_line: usize,
    ) -> (String, usize) {
        let in_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let end = text[1..].find(|c| !in_name(c)).map_or(text.len(), |end| end + 1);
        let name = &text[1..end];
        if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
            return ("$".into(), 1);
        }
        if let Some(value) = variables.get(name) {
            return (value.clone(), end);
        }
        let warning = "a dollar sign stays as it is, as no variable of the name after it is set: \
                      put the value into single quotes if that is meant";
        let warning = (start_line, warning.to_owned());
        if self.warnings.last() != Some(&warning) {
            self.warnings.push(warning);
        }
        ("$".into(), 1)
    }

    /// Skips blank lines and comments.
    fn skip_blank_lines(&mut self) {
        loop {
            let blank = self.text.len() - self.text.trim_start().len();
            self.take(blank);
            if !self.text.starts_with('#') {
                return;
            }
            let end = self.text.find('\n').unwrap_or(self.text.len());
            self.take(end);
        }
    }

    fn value(&mut self, start_line: usize) -> Result<RawValue<'a>, DotenvError> {
        let indent = self.text.len() - self.text.trim_start_matches([' ', '\t']).len();
        self.take(indent);
        let text = match self.text.chars().next() {
            Some('\'') => RawValue::Literal(self.quoted('\'', start_line)?),
            Some('"') => RawValue::Quoted(self.quoted('"', start_line)?),
            _ => return Ok(RawValue::Plain(self.rest_of_line())),
        };
        let rest = self.rest_of_line();
        if rest.is_empty() {
            Ok(text)
        } else {
            Err(error(start_line, "text after the closing quote".into()))
        }
    }

    /// Reads a quoted text, which may span several lines.
    fn quoted(&mut self, quote: char, start_line: usize) -> Result<&'a str, DotenvError> {
        self.take(1);
        let mut escaped = false;
        for (index, c) in self.text.char_indices() {
            if c == quote && !escaped {
                let inside = self.take(index);
                self.take(1);
                return Ok(inside);
            }
            escaped = quote == '"' && c == '\\' && !escaped;
        }
        Err(error(start_line, format!("a {quote} is not closed")))
    }

    /// The rest of the line without its comment.
    fn rest_of_line(&mut self) -> &'a str {
        let end = self.text.find('\n').unwrap_or(self.text.len());
        let line = self.take(end);
        let comment = line
            .char_indices()
            .zip(format!(" {line}").chars())
            .find_map(|((index, c), before)| (c == '#' && before.is_whitespace()).then_some(index));
        line[..comment.unwrap_or(line.len())].trim()
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (head, rest) = self.text.split_at(length);
        self.line += head.matches('\n').count();
        self.text = rest;
        head
    }
}

/// A value as it stands in the file, without its quotes.
enum RawValue<'a> {
    Literal(&'a str),
    Plain(&'a str),
    Quoted(&'a str),
}

/// Whether a backslash escapes the next character.
#[derive(Clone, Copy)]
enum Escapes {
    Enabled,
    Disabled,
}

/// The character that a backslash and the text after it stand for, and their length.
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
        Err(error(line, "want KEY=value, with a key of letters, digits, _, - and .".into()))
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
        let expected = "the variable NOPE is not set: ${NOPE} stays as it is";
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
            ("A=1\nB C=s3cret", "line 2: want KEY=value"),
            ("A=1\n\n=s3cret", "line 3: want KEY=value"),
            ("A='s3cret", "line 1: a ' is not closed"),
            ("A='x' s3cret", "line 1: text after the closing quote"),
        ] {
            let message = parse(text, &env()).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{text:?}: {message}");
            assert!(!message.contains("s3cret"), "{message}");
        }
    }
}
