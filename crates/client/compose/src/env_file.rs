//! Parser for the env files of `docker stack deploy` and `service create --env-file`. The value is
//! the verbatim text after the first `=`, including dollar signs, quotes, whitespace and `#`.
//! [`first_difference`] finds the lines that mean something else in Compose.
//!
//! This module performs no I/O. Its messages never include a value, which may be a password.

use crate::dotenv::{self, Entry, Error, ErrorKind};

/// Warning for a name without a value that is not set. It omits the name, because the line may be
/// part of a private key.
pub const UNSET_WARNING: &str =
    "variable has no value and is not set in the environment: skipping it";

/// Parses an env file.
pub fn parse(text: &str) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    for (line, content) in (1..).zip(dotenv::normalize_line_ends(text).lines()) {
        let content = content.trim_start();
        if content.is_empty() || content.starts_with('#') {
            continue;
        }

        let (name, value) = match content.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (content, None),
        };
        swarm_text::check(content).map_err(|_| Error { line, kind: ErrorKind::NotText })?;
        check_name(name).map_err(|kind| Error { line, kind })?;
        let name = name.to_owned();
        entries.push(Entry { line, name, value, remarks: Vec::new(), references: Vec::new() });
    }
    Ok(entries)
}

fn check_name(name: &str) -> Result<(), ErrorKind> {
    if name.starts_with("export ") {
        return Err(ErrorKind::Export);
    }

    // Files that were concatenated have a mark at the start of a later line.
    let is_invisible =
        |c: char| c.is_whitespace() || c.is_control() || c == swarm_text::BYTE_ORDER_MARK;
    if name.is_empty() || name.contains(is_invisible) {
        return Err(ErrorKind::Name);
    }
    Ok(())
}

/// A line that Docker Swarm and Compose read differently.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct Difference {
    line: usize,
    cause: Cause,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Cause {
    #[error("the quotes are part of the value in Docker Swarm, but not in Compose")]
    Quotes,
    #[error("the comment is part of the value in Docker Swarm, but not in Compose")]
    Comment,
    #[error("the dollar sign is literal in Docker Swarm, but not in Compose")]
    Dollar,
    #[error("the surrounding spaces are part of the value in Docker Swarm, but not in Compose")]
    Whitespace,
    #[error("valid in Docker Swarm, but not in Compose ({0})")]
    Invalid(ErrorKind),
}

/// Compares the results of [`parse`] and of [`dotenv::parse`] for one file.
pub fn first_difference(
    verbatim: &[Entry],
    compose: &Result<Vec<Entry>, Error>,
) -> Option<Difference> {
    let compose = match compose {
        Ok(entries) => entries,
        Err(Error { line, kind }) => {
            return Some(Difference { line: *line, cause: Cause::Invalid(kind.clone()) });
        }
    };

    let (entry, _) = verbatim.iter().zip(compose).find(|(a, b)| a.value != b.value)?;
    let value = entry.value.as_deref().unwrap_or_default();
    let cause = if value.trim_start().starts_with(['"', '\'']) {
        Cause::Quotes
    } else if value.contains(" #") || value.contains("\t#") {
        Cause::Comment
    } else if value.trim() != value {
        Cause::Whitespace
    } else {
        Cause::Dollar
    };
    Some(Difference { line: entry.line, cause })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn values_are_read_verbatim_and_compared_with_compose() {
        let env = [("HOST".to_owned(), "db".to_owned())].into();
        for (value, cause) in [
            ("", None),
            ("#", None),
            ("a=b==", None),
            ("x\\n", None),
            ("ü€\u{200b}", None),
            ("{\"a\": \"b\"}", None),
            ("$apr1$Qx7d$abcDEF", None),
            ("\"a\"", Some(Cause::Quotes)),
            ("8080 # port", Some(Cause::Comment)),
            (" # optional", Some(Cause::Comment)),
            ("$$", Some(Cause::Dollar)),
            ("${HOST}", Some(Cause::Dollar)),
            ("trailing  ", Some(Cause::Whitespace)),
            ("\tx", Some(Cause::Whitespace)),
            ("'x'y", Some(Cause::Invalid(ErrorKind::AfterQuote))),
        ] {
            for end in ["", "\n", "\r\n", "\r"] {
                let text = format!("# c\n\n  A={value}{end}");
                let entries = parse(&text).unwrap();
                assert_eq!(entries.len(), 1);
                assert_eq!((&*entries[0].name, entries[0].value.as_deref()), ("A", Some(value)));

                let compose = dotenv::parse(&text, &env, &BTreeMap::new());
                let expected = cause.clone().map(|cause| Difference { line: 3, cause });
                assert_eq!(first_difference(&entries, &compose), expected, "{value:?}");
            }
        }
    }

    #[test]
    fn errors_name_the_line() {
        for (text, line, kind) in [
            ("A=1\nB C=s3cret", 2, ErrorKind::Name),
            ("A=1\n\n=s3cret", 3, ErrorKind::Name),
            ("A=1\n\u{feff}B=2", 2, ErrorKind::Name),
            ("export A=s3cret", 1, ErrorKind::Export),
            ("A=s3cret\0", 1, ErrorKind::NotText),
        ] {
            assert_eq!(parse(text), Err(Error { line, kind }), "{text:?}");
        }
    }
}
