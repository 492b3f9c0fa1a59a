//! Parser for the syntax of `.env` files in Docker Compose: `NAME=value`, `NAME: value`, `export`,
//! quotes, comments and references to variables. See
//! <https://docs.docker.com/compose/how-tos/environment-variables/variable-interpolation/#env-file-syntax>.
//!
//! A value is the one that Compose reads, except where that cannot be what the author meant. Each
//! such value has a [`Remark`]. The only other difference is that every line end counts as `\n`.
//! `tests/e2e/compose_config/env_files.rs` compares the two programs.
//!
//! This module performs no I/O. Its messages never include a value, which may be a password.

mod expansion;

use std::collections::BTreeMap;

use swarm_text::NotText;

use self::expansion::{Expander, MAX_TOTAL_SIZE};

/// An invalid line of an env file, in either syntax.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {kind}")]
pub struct Error {
    /// Line number, starting at 1.
    pub line: usize,
    /// The reason why the line is invalid.
    pub kind: ErrorKind,
}

/// The reason why a line is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ErrorKind {
    /// A name or a value has bytes that are not text.
    #[error("{}", NotText::REASON)]
    NotText,
    /// The line does not start with a name.
    #[error("expected NAME=VALUE, with a name of letters, digits, dots, _ and -")]
    Name,
    /// The line starts with `export`, which the verbatim syntax lacks.
    #[error("remove \"export\": expected NAME=VALUE")]
    Export,
    /// The quote is never closed.
    #[error("unterminated {0} quote")]
    Unterminated(char),
    /// A quoted value is followed by more than a comment.
    #[error("unexpected characters after closing quote")]
    AfterQuote,
    /// The variable in `${NAME:?}` is not set.
    #[error("required variable {0} is not set")]
    Required(String),
    /// The references expand to too much text.
    #[error("expanded values are longer than {MAX_TOTAL_SIZE} bytes in total")]
    TooLong,
}

/// A way in which a value differs from the one that Compose reads.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Remark {
    /// `${NAME}` is kept, whereas Compose removes it.
    #[error("variable {0} is not set: ${{{0}}} is left unexpanded")]
    UnsetVariable(String),
    /// `$NAME` is kept, whereas Compose removes it. It may be part of a password.
    #[error(
        "dollar sign is treated literally because the variable it references is not set: use \
         single quotes if this is intended"
    )]
    LiteralDollar,
    /// The `\b` of `"C:\bin"` is kept, whereas Compose reads a control character.
    #[error(
        "backslash is treated literally, although Compose reads a control character: use single \
         quotes if this is intended"
    )]
    LiteralBackslash,
    /// `A= # text` or a comment after a tab, which Compose includes in the value.
    #[error(
        "the comment is ignored, although Compose reads it as part of the value: move the comment \
         to its own line"
    )]
    Comment,
    /// `A= #text`, which can be meant either way. The value is empty.
    #[error(
        "the text after # can be a comment or the value: put the value in single quotes, or move \
         the comment to its own line"
    )]
    AmbiguousComment,
}

/// A line that names a variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Number of the first line, starting at 1.
    pub line: usize,
    /// Variable name.
    pub name: String,
    /// `None` for a name without `=`.
    pub value: Option<String>,
    /// Differences from the value that Compose reads.
    pub remarks: Vec<Remark>,
    /// The variables on which the value depends.
    pub references: Vec<String>,
}

/// Parses a file. A reference is resolved from `fixed`, then from the latest earlier line, and then
/// from `earlier`, the variables of the preceding files.
pub fn parse(
    text: &str,
    fixed: &BTreeMap<String, String>,
    earlier: &BTreeMap<String, String>,
) -> Result<Vec<Entry>, Error> {
    let text = normalize_line_ends(text);
    let mut parser = Parser { input: &text, line: 1 };
    let mut expander = Expander::new(fixed, earlier);
    let mut entries = Vec::new();

    while parser.find_entry() {
        let line = parser.line;
        let entry = parser.read_entry(&mut expander).map_err(|kind| Error { line, kind })?;
        if let Some(value) = &entry.value
            && !fixed.contains_key(&entry.name)
        {
            expander.define(&entry.name, value);
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// Replaces each line end with `\n`, so that a value does not depend on the editor that saved it.
pub(crate) fn normalize_line_ends(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

struct Parser<'a> {
    input: &'a str,
    line: usize,
}

impl<'a> Parser<'a> {
    /// Skips blank lines and comments. Returns whether an entry follows.
    fn find_entry(&mut self) -> bool {
        loop {
            self.consume(self.input.len() - self.input.trim_start().len());
            if !self.input.starts_with('#') {
                return !self.input.is_empty();
            }
            self.read_line();
        }
    }

    fn read_entry(&mut self, expander: &mut Expander) -> Result<Entry, ErrorKind> {
        let line = self.line;
        let name = self.read_name()?.to_owned();
        let mut remarks = Vec::new();
        if !self.input.starts_with(['=', ':']) {
            return Ok(Entry { line, name, value: None, remarks, references: Vec::new() });
        }

        self.consume(1);
        let value = match first_line(self.input).trim_start().chars().next() {
            Some('\'') => self.read_quoted('\'')?.replace("\\'", "'"),
            Some('"') => {
                let template = unescape(self.read_quoted('"')?, &mut remarks);
                expander.expand(&template, &mut remarks)?
            }
            _ => {
                let template = strip_comment(self.read_line(), &mut remarks);
                expander.expand(check_text(template)?, &mut remarks)?
            }
        };
        let references = std::mem::take(&mut expander.references);
        Ok(Entry { line, name, value: Some(value), remarks, references })
    }

    /// Reads up to the separator or the end of the line.
    fn read_name(&mut self) -> Result<&'a str, ErrorKind> {
        let line = first_line(self.input);
        let end = line.find(['=', ':']).unwrap_or(line.len());
        let name = check_text(self.consume(end))?.trim_end();
        let name = match name.split_once(char::is_whitespace) {
            Some(("export", name)) => name.trim_start(),
            _ => name,
        };

        // Compose takes `Logging:Level=debug` for a variable named `Logging`.
        let after_colon = line[end..].strip_prefix(':').unwrap_or_default();
        let is_colon_in_name = after_colon.starts_with(|c: char| !c.is_whitespace());
        // Compose rejects the slash, but the names in a label file have it.
        let is_name_char = |c: char| c.is_alphanumeric() || "_-.[]/".contains(c);
        if name.is_empty() || is_colon_in_name || !name.chars().all(is_name_char) {
            return Err(ErrorKind::Name);
        }
        Ok(name)
    }

    /// Reads a quoted string, which may span several lines, and the comment after it.
    fn read_quoted(&mut self, quote: char) -> Result<&'a str, ErrorKind> {
        self.consume(self.input.len() - self.input.trim_start().len() + 1);

        let end = find_closing_quote(self.input, quote).ok_or(ErrorKind::Unterminated(quote))?;
        let inside = self.consume(end);
        self.consume(1);

        if !ends_line(self.read_line()) {
            return Err(ErrorKind::AfterQuote);
        }
        check_text(inside)
    }

    fn read_line(&mut self) -> &'a str {
        self.consume(first_line(self.input).len())
    }

    /// Consumes `length` bytes of input and updates the line number.
    fn consume(&mut self, length: usize) -> &'a str {
        let (head, rest) = self.input.split_at(length);
        self.line += head.matches('\n').count();
        self.input = rest;
        head
    }
}

fn first_line(text: &str) -> &str {
    text.split_once('\n').map_or(text, |(line, _)| line)
}

/// Returns whether the current line has at most a comment left.
fn ends_line(rest: &str) -> bool {
    let next = rest.chars().find(|c| *c == '\n' || !c.is_whitespace());
    matches!(next, None | Some('\n' | '#'))
}

fn check_text(text: &str) -> Result<&str, ErrorKind> {
    swarm_text::check(text).map(|()| text).map_err(|_| ErrorKind::NotText)
}

fn find_closing_quote(text: &str, quote: char) -> Option<usize> {
    let mut is_escaped = false;
    for (index, c) in text.char_indices() {
        // Compose rejects `'C:\data\'`, which is valid in a shell and has only one meaning.
        if c == quote && (!is_escaped || (quote == '\'' && ends_line(&text[index + 1..]))) {
            return Some(index);
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    None
}

/// Returns the value in `text`, the unquoted rest of a line. A `#` starts a comment only after
/// whitespace, so `a#b` and `#b` are values.
fn strip_comment<'a>(text: &'a str, remarks: &mut Vec<Remark>) -> &'a str {
    let mut hashes = text.match_indices('#').map(|(index, _)| text.split_at(index));
    let Some((before, comment)) = hashes.find(|(before, _)| before.ends_with(char::is_whitespace))
    else {
        return text.trim();
    };

    let value = before.trim();
    let starts_word = comment.trim_start_matches('#').starts_with(|c: char| !c.is_whitespace());
    if value.is_empty() && starts_word {
        remarks.push(Remark::AmbiguousComment);
    } else if value.is_empty() || !before.ends_with(' ') {
        remarks.push(Remark::Comment);
    }
    value
}

/// Decodes the escape sequences of a double-quoted value. An escaped dollar sign becomes `$$`.
fn unescape(text: &str, remarks: &mut Vec<Remark>) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }

        match chars.next() {
            Some('n') => out.push('\n'),
            Some('r') => out.push('\r'),
            Some('t') => out.push('\t'),
            Some('$') => out.push_str("$$"),
            Some(next @ ('"' | '\\')) => out.push(next),
            next => {
                if matches!(next, Some('a' | 'b' | 'f' | 'v' | '0')) {
                    add_remark(remarks, Remark::LiteralBackslash);
                }
                out.push('\\');
                out.extend(next);
            }
        }
    }
    out
}

/// Adds `remark` unless it repeats the last one.
fn add_remark(remarks: &mut Vec<Remark>, remark: Remark) {
    if remarks.last() != Some(&remark) {
        remarks.push(remark);
    }
}

#[cfg(test)]
mod tests;
