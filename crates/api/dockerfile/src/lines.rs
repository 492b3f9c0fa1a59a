//! Groups physical lines into logical lines, handling line continuations and `<<NAME` heredocs.

use crate::error::{ParseError, ParseErrorKind};
use crate::lexer::tokenize;

/// Maximum Dockerfile size in bytes. Typical files are a few kilobytes, but heredocs can be larger.
pub(crate) const MAX_FILE_SIZE: usize = 4 << 20;

/// Maximum number of heredocs per instruction.
pub(crate) const MAX_HEREDOCS: usize = 1000;

/// A logical line: the source text of one instruction without comments and line continuations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// First and last line number, starting at 1.
    pub line_range: (usize, usize),
    pub text: String,
    pub heredocs: Vec<Heredoc>,
}

/// A heredoc attached to an instruction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heredoc {
    /// Delimiter that terminates the heredoc.
    pub delimiter: String,
    /// Whether variables in the content are expanded, which is the case if the delimiter is
    /// unquoted.
    pub expands_variables: bool,
    /// Opening marker, such as `<<-EOF`.
    pub marker: String,
    pub content: String,
}

/// The parser directives and logical lines of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lines {
    /// Escape character, also used for line continuation.
    pub escape: char,
    /// Value of the `check` directive.
    pub check: Option<String>,
    pub lines: Vec<Line>,
}

/// Splits a Dockerfile into logical lines.
pub fn parse(text: &str) -> Result<Lines, ParseError> {
    if text.len() > MAX_FILE_SIZE {
        return Err(ParseError::new(1, ParseErrorKind::FileTooLarge));
    }
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let (escape, check) = parse_directives(text)?;

    let mut input = text.lines().enumerate();
    let mut lines = Vec::new();
    while let Some((index, first_line)) = input.next() {
        let first_line = first_line.trim_start();
        if first_line.is_empty() || first_line.starts_with('#') {
            continue;
        }

        // Join the continuation lines. Blank lines and comments between them are skipped.
        let (mut text, mut is_continued) = strip_continuation(first_line, escape);
        let mut last_index = index;
        while is_continued && let Some((index, next)) = input.next() {
            last_index = index;
            if next.trim().is_empty() || next.trim_start().starts_with('#') {
                continue;
            }
            let (continuation, continues) = strip_continuation(next, escape);
            text.push_str(&continuation);
            is_continued = continues;
        }

        // The bodies of the heredocs follow the instruction in the order of their markers.
        let mut heredocs = find_heredocs(&text, escape);
        if heredocs.len() > MAX_HEREDOCS {
            return Err(ParseError::new(index + 1, ParseErrorKind::TooManyHeredocs));
        }
        for heredoc in &mut heredocs {
            last_index = read_heredoc(heredoc, &mut input).ok_or_else(|| {
                ParseError::new(
                    index + 1,
                    ParseErrorKind::UnterminatedHeredoc(heredoc.delimiter.clone()),
                )
            })?;
        }

        let text = text.trim_end().to_owned();
        lines.push(Line { line_range: (index + 1, last_index + 1), text, heredocs });
    }
    Ok(Lines { escape, check, lines })
}

/// Strips the line ending or continuation character. Also returns whether the line is continued.
fn strip_continuation(line: &str, escape: char) -> (String, bool) {
    let trimmed = line.trim_end_matches([' ', '\t', '\r']);
    match trimmed.strip_suffix(escape) {
        // An escaped escape character does not continue the line.
        Some(before) if !before.ends_with(escape) => (before.to_owned(), true),
        _ => (line.trim_end_matches('\r').to_owned(), false),
    }
}

/// Parses the leading `# NAME=VALUE` parser directives. Returns the escape character and the value
/// of `check`.
fn parse_directives(text: &str) -> Result<(char, Option<String>), ParseError> {
    let mut seen: Vec<String> = Vec::new();
    let mut escape = '\\';
    let mut check = None;
    let has_shebang = text.starts_with("#!");
    for (index, line) in text.lines().enumerate().skip(usize::from(has_shebang)) {
        let directive = line.trim().strip_prefix('#').and_then(|rest| rest.split_once('='));
        let Some((name, value)) = directive else { break };
        let name = name.trim().to_ascii_lowercase();
        let value = value.trim();
        if seen.contains(&name) {
            return Err(ParseError::new(index + 1, ParseErrorKind::DuplicateDirective(name)));
        }

        match name.as_str() {
            "escape" if value == "\\" => escape = '\\',
            "escape" if value == "`" => escape = '`',
            "escape" => {
                let kind = ParseErrorKind::InvalidEscape(value.to_owned());
                return Err(ParseError::new(index + 1, kind));
            }
            "syntax" if !is_supported_frontend(value) => {
                let kind = ParseErrorKind::UnsupportedFrontend(value.to_owned());
                return Err(ParseError::new(index + 1, kind));
            }
            "syntax" => {}
            "check" => check = Some(value.to_owned()),
            // An unknown directive is a comment and terminates directive parsing.
            _ => break,
        }

        seen.push(name);
    }
    Ok((escape, check))
}

/// Returns whether `image` is any version of the standard Dockerfile frontend, in any registry. An
/// example is `mirror.example:5000/hub/docker/dockerfile:1`.
pub fn is_supported_frontend(image: &str) -> bool {
    let mut names = image.split('@').next().unwrap_or_default().rsplit('/');
    let name = names.next().and_then(|name| name.split(':').next());
    matches!(name, Some("dockerfile" | "dockerfile-upstream")) && names.next() == Some("docker")
}

/// Returns the heredocs that an instruction opens, with empty content.
fn find_heredocs(text: &str, escape: char) -> Vec<Heredoc> {
    let mut tokens = tokenize(text, escape);
    let mut keyword = tokens.next().unwrap_or_default().to_ascii_uppercase();
    if keyword == "ONBUILD" {
        keyword = tokens.next().unwrap_or_default().to_ascii_uppercase();
    }

    if !["RUN", "COPY", "ADD"].contains(&keyword.as_str()) {
        return Vec::new();
    }

    let mut heredocs = Vec::new();
    let mut previous = String::new();
    for token in tokens {
        let is_operator = previous.trim_start_matches(|ch: char| ch.is_ascii_digit()) == "<<";
        if is_operator && is_delimiter(&token) {
            heredocs.extend(parse_heredoc_marker(&format!("{previous} {token}")));
        } else {
            heredocs.extend(parse_heredoc_marker(&token));
        }

        if heredocs.len() > MAX_HEREDOCS {
            break;
        }
        previous = token;
    }
    heredocs
}

/// Returns whether the word after `<< ` is a name, unlike that in `$((1 << 20))`.
fn is_delimiter(word: &str) -> bool {
    !word.starts_with(|ch: char| ch.is_ascii_digit()) && !word.contains([')', '$'])
}

/// Parses an opening marker such as `<<EOF`, `<< EOF`, `<<-'EOF'` or `3<<EOF`.
fn parse_heredoc_marker(token: &str) -> Option<Heredoc> {
    let rest = token.trim_start_matches(|ch: char| ch.is_ascii_digit());
    let quoted = rest.strip_prefix("<<")?;
    let quoted = quoted.strip_prefix('-').unwrap_or(quoted).trim_start();
    let delimiter: String = quoted.chars().filter(|ch| !['"', '\'', '\\'].contains(ch)).collect();

    let is_valid = !delimiter.is_empty() && !delimiter.contains('<');
    is_valid.then(|| Heredoc {
        expands_variables: delimiter == quoted,
        marker: token.to_owned(),
        delimiter,
        content: String::new(),
    })
}

/// Reads the heredoc content. Returns the line index of the delimiter, or `None` if the heredoc is
/// unterminated.
fn read_heredoc<'a>(
    heredoc: &mut Heredoc,
    input: &mut impl Iterator<Item = (usize, &'a str)>,
) -> Option<usize> {
    let strips_tabs = heredoc.marker.contains("<<-");
    for (index, line) in input {
        let line = if strips_tabs { line.trim_start_matches('\t') } else { line };
        if line == heredoc.delimiter {
            return Some(index);
        }
        heredoc.content.push_str(line);
        heredoc.content.push('\n');
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logical_lines(file: &str) -> Vec<String> {
        parse(file).unwrap().lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn continuation_skips_comments_and_blank_lines() {
        let file =
            "\u{feff}# no setting\n\nFROM a\r\nRUN one \\\n  # why\n\n  && two \\  \n&& three\n";
        assert_eq!(logical_lines(file), ["FROM a", "RUN one   && two && three"]);
        assert_eq!(logical_lines("RUN a \\\\\nRUN b"), ["RUN a \\\\", "RUN b"]);
        assert_eq!(logical_lines("# escape=`\nRUN a `\n b\nRUN c:\\"), ["RUN a  b", "RUN c:\\"]);
        assert_eq!(parse("\nRUN a \\\n b\n").unwrap().lines[0].line_range, (2, 3));
    }

    #[test]
    fn space_may_precede_the_delimiter_of_a_heredoc() {
        let lines = parse("RUN cat << 'A' > x\n$a\nA\nRUN echo $((1 << 20)) $((1 << n))").unwrap();
        let heredoc = &lines.lines[0].heredocs[0];

        assert_eq!((heredoc.content.as_str(), heredoc.expands_variables), ("$a\n", false));
        assert!(lines.lines[1].heredocs.is_empty());
    }

    #[test]
    fn attaches_heredocs_to_their_instruction() {
        let file = "RUN cat <<A >x && cat <<-'B'\n$a\nA\n\t#b\n\tB\nCMD <<x";
        let lines = parse(file).unwrap().lines;
        assert_eq!((lines.len(), lines[0].line_range), (2, (1, 5)));
        let heredocs: Vec<(&str, &str, bool)> = lines[0]
            .heredocs
            .iter()
            .map(|doc| (doc.delimiter.as_str(), doc.content.as_str(), doc.expands_variables))
            .collect();
        assert_eq!(heredocs, [("A", "$a\n", true), ("B", "#b\n", false)]);
        assert_eq!(parse("\nRUN <<A\nx").unwrap_err().line, 2);
        let many = format!("COPY {} /x/", "<<A ".repeat(1001));
        assert!(parse(&many).unwrap_err().kind.to_string().contains("more than 1000"));
        assert!(parse("RUN echo '<<A' 1 <<<b").unwrap().lines[0].heredocs.is_empty());
    }

    #[test]
    fn validates_leading_parser_directives() {
        assert!(parse("# syntax=docker/dockerfile:1.7-labs\nFROM a").is_ok());
        assert!(parse("# syntax=mirror.example:5000/hub/docker/dockerfile:1\nFROM a").is_ok());
        assert!(parse("# comment\n# syntax=other/x\nFROM a").is_ok());
        for (file, expected) in [
            ("# syntax=other/x\nFROM a", "other/x is not supported"),
            ("#!/bin/build\n# syntax=other/x\nFROM a", "other/x is not supported"),
            ("# escape=x\nFROM a", "invalid escape"),
            ("# escape=`\n# escape=`\n", "only one escape"),
        ] {
            let error = parse(file).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
