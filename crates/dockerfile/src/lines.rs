//! Joins the lines of a file that belong together: continued ones, and documents that begin with `<<NAME`.

use crate::ParseError;
use crate::lexer::tokenize;

/// Most bytes of a Dockerfile. People write some kilobytes; documents within it may be longer.
const MAX_FILE_SIZE: usize = 4 << 20;

/// Most documents of an instruction.
const MAX_HEREDOCS: usize = 1000;

/// An instruction as it is written, without comments and line breaks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// Where it begins and where it ends. The first line of a file is 1.
    pub numbers: (usize, usize),
    pub text: String,
    pub heredocs: Vec<Heredoc>,
}

/// A document within the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heredoc {
    /// The word that ends it.
    pub name: String,
    /// Whether variables in it are filled in: its name has no quotes.
    pub is_expanded: bool,
    /// How it is announced, such as `<<-EOF`.
    pub marker: String,
    pub content: String,
}

/// Settings at the top of a file, and its instructions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lines {
    /// The letter that continues a line, and takes the meaning from the one after it.
    pub escape: char,
    pub lines: Vec<Line>,
}

/// Reads a file.
pub fn parse(text: &str) -> Result<Lines, ParseError> {
    if text.len() > MAX_FILE_SIZE {
        return Err(ParseError::new(1, format!("longer than {MAX_FILE_SIZE} bytes")));
    }
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let escape = parse_directives(text)?;
    let mut rest = text.lines().enumerate();
    let mut lines = Vec::new();
    while let Some((index, first)) = rest.next() {
        let first = first.trim_start();
        if first.is_empty() || first.starts_with('#') {
            continue;
        }
        let (mut text, mut is_continued) = strip_continuation(first, escape);
        let mut last = index;
        while is_continued && let Some((index, next)) = rest.next() {
            last = index;
            if next.trim().is_empty() || next.trim_start().starts_with('#') {
                continue;
            }
            let (continuation, continues) = strip_continuation(next, escape);
            text.push_str(&continuation);
            is_continued = continues;
        }
        let mut heredocs = find_heredocs(&text, escape);
        if heredocs.len() > MAX_HEREDOCS {
            let message = format!("more than {MAX_HEREDOCS} heredocs");
            return Err(ParseError::new(index + 1, message));
        }
        for heredoc in &mut heredocs {
            last = read_heredoc(heredoc, &mut rest).ok_or_else(|| {
                ParseError::new(index + 1, format!("unterminated heredoc {}", heredoc.name))
            })?;
        }
        let text = text.trim_end().to_owned();
        lines.push(Line { numbers: (index + 1, last + 1), text, heredocs });
    }
    Ok(Lines { escape, lines })
}

/// A line without its end, and whether the next one belongs to it.
fn strip_continuation(line: &str, escape: char) -> (String, bool) {
    let trimmed = line.trim_end_matches([' ', '\t', '\r']);
    match trimmed.strip_suffix(escape) {
        // An escape before it takes its meaning.
        Some(before) if !before.ends_with(escape) => (before.to_owned(), true),
        _ => (line.trim_end_matches('\r').to_owned(), false),
    }
}

/// The settings `# NAME=VALUE` that a file begins with. Gives the escape letter.
fn parse_directives(text: &str) -> Result<char, ParseError> {
    let mut seen: Vec<String> = Vec::new();
    let mut escape = '\\';
    for (index, line) in text.lines().enumerate() {
        let directive = line.trim().strip_prefix('#').and_then(|rest| rest.split_once('='));
        let Some((name, value)) = directive else { break };
        let (name, value) = (name.trim().to_ascii_lowercase(), value.trim());
        let error = |text: String| Err(ParseError::new(index + 1, text));
        if seen.contains(&name) {
            return error(format!("only one {name} parser directive can be used"));
        }
        match name.as_str() {
            "escape" => match value {
                "\\" | "`" => escape = value.chars().next().unwrap_or('\\'),
                _ => {
                    return error(format!("invalid escape token '{value}' does not match ` or \\"));
                }
            },
            "syntax" if !is_supported_frontend(value) => {
                let hint = "only docker/dockerfile is built in";
                return error(format!("syntax {value} is not supported: {hint}"));
            }
            "syntax" | "check" => {}
            // What is unknown is a comment, and so is all that follows.
            _ => break,
        }
        seen.push(name);
    }
    Ok(escape)
}

/// Whether a syntax is the one that is read here, in any version.
fn is_supported_frontend(image: &str) -> bool {
    let name = image.strip_prefix("docker.io/").unwrap_or(image);
    let name = name.split(['@', ':']).next().unwrap_or_default();
    ["docker/dockerfile", "docker/dockerfile-upstream"].contains(&name)
}

/// The documents that follow an instruction, still empty.
fn find_heredocs(text: &str, escape: char) -> Vec<Heredoc> {
    let mut tokens = tokenize(text, escape);
    let mut name = tokens.next().unwrap_or_default().to_ascii_uppercase();
    if name == "ONBUILD" {
        name = tokens.next().unwrap_or_default().to_ascii_uppercase();
    }
    if !["RUN", "COPY", "ADD"].contains(&name.as_str()) {
        return Vec::new();
    }
    tokens.filter_map(|token| parse_heredoc_marker(&token)).take(MAX_HEREDOCS + 1).collect()
}

fn parse_heredoc_marker(token: &str) -> Option<Heredoc> {
    let rest = token.trim_start_matches(|ch: char| ch.is_ascii_digit());
    let quoted = rest.strip_prefix("<<")?;
    let quoted = quoted.strip_prefix('-').unwrap_or(quoted);
    let name: String = quoted.chars().filter(|ch| !['"', '\'', '\\'].contains(ch)).collect();
    let is_valid = !name.is_empty() && !name.contains('<');
    is_valid.then(|| Heredoc {
        is_expanded: name == quoted,
        marker: token.to_owned(),
        name,
        content: String::new(),
    })
}

/// Reads a document up to its end. Gives the line of that; `None` if there is none.
fn read_heredoc<'a>(
    heredoc: &mut Heredoc,
    rest: &mut impl Iterator<Item = (usize, &'a str)>,
) -> Option<usize> {
    let strips_tabs = heredoc.marker.contains("<<-");
    for (index, line) in rest {
        let line = if strips_tabs { line.trim_start_matches('\t') } else { line };
        if line == heredoc.name {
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
        assert_eq!(parse("\nRUN a \\\n b\n").unwrap().lines[0].numbers, (2, 3));
    }

    #[test]
    fn attaches_heredocs_to_their_instruction() {
        let file = "RUN cat <<A >x && cat <<-'B'\n$a\nA\n\t#b\n\tB\nCMD <<x";
        let lines = parse(file).unwrap().lines;
        assert_eq!((lines.len(), lines[0].numbers), (2, (1, 5)));
        let heredocs: Vec<(&str, &str, bool)> = lines[0]
            .heredocs
            .iter()
            .map(|doc| (doc.name.as_str(), doc.content.as_str(), doc.is_expanded))
            .collect();
        assert_eq!(heredocs, [("A", "$a\n", true), ("B", "#b\n", false)]);
        assert_eq!(parse("\nRUN <<A\nx").unwrap_err().line, 2);
        let many = format!("COPY {} /x/", "<<A ".repeat(1001));
        assert!(parse(&many).unwrap_err().message.contains("more than 1000"));
        assert!(parse("RUN echo '<<A' 1 <<<b").unwrap().lines[0].heredocs.is_empty());
    }

    #[test]
    fn validates_leading_parser_directives() {
        assert!(parse("# syntax=docker/dockerfile:1.7-labs\nFROM a").is_ok());
        assert!(parse("# comment\n# syntax=other/x\nFROM a").is_ok());
        for (file, expected) in [
            ("# syntax=other/x\nFROM a", "other/x is not supported"),
            ("# escape=x\nFROM a", "invalid escape"),
            ("# escape=`\n# escape=`\n", "only one escape"),
        ] {
            let error = parse(file).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
