//! Checks that must precede the `gotmpl` parser, which accepts unclosed blocks, ignores an extra
//! `end`, and recurses once for each `else if` without a limit.

/// Maximum number of `else if` and `else with` actions in a template.
const MAX_CHAINED_BRANCHES: usize = 128;
/// Maximum number of blocks inside each other. `gotmpl` allows 100, but 48 with the longest chain
/// of branches overflow a stack of 2 MiB in an unoptimized daemon.
pub(super) const MAX_NESTED_BLOCKS: usize = 16;

/// An error in the block structure of a template. Lines start at 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// An `else` or `end` has no block.
    #[error("{line}: unexpected {{{{{keyword}}}}}")]
    Unexpected {
        /// Line of the action.
        line: usize,
        /// First word of the action.
        keyword: String,
    },
    /// A block is not closed.
    #[error("{line}: missing {{{{end}}}} for {{{{{keyword}}}}}")]
    MissingEnd {
        /// Line of the action that opens the block.
        line: usize,
        /// First word of that action.
        keyword: String,
    },
    /// The template has too many chained branches.
    #[error("1: a template can have at most {MAX_CHAINED_BRANCHES} {{{{else if}}}} actions")]
    TooManyBranches,
    /// A block is inside too many others.
    #[error("{line}: a template can have at most {MAX_NESTED_BLOCKS} levels of nested blocks")]
    TooDeep {
        /// Line of the action that opens the block.
        line: usize,
    },
}

/// The text between a pair of double braces.
pub(super) struct Action<'a> {
    /// Offset of the opening braces in the source.
    pub offset: usize,
    /// The text, without trim markers and surrounding whitespace.
    pub text: &'a str,
    /// Number of bytes outside string literals and comments.
    pub code_len: usize,
    pub is_closed: bool,
}

impl Action<'_> {
    fn line(&self, source: &str) -> usize {
        1 + source[..self.offset].matches('\n').count()
    }

    pub fn keyword(&self) -> &str {
        self.text.split(|c: char| !c.is_ascii_lowercase()).next().unwrap_or_default()
    }
}

/// Reports the first block error that Go would reject.
pub fn check(source: &str) -> Result<(), BlockError> {
    // String literals are not skipped, so that the limit holds even if `gotmpl` delimits them
    // differently.
    let chained_branches =
        source.split("{{").skip(1).filter(|text| is_chained_branch(text)).count();
    if chained_branches > MAX_CHAINED_BRANCHES {
        return Err(BlockError::TooManyBranches);
    }

    let mut open_blocks = Vec::new();
    for action in actions(source) {
        let innermost = open_blocks.last().map(Action::keyword);
        match (action.keyword(), innermost) {
            ("if" | "range" | "with" | "define" | "block", _) => {
                if open_blocks.len() == MAX_NESTED_BLOCKS {
                    return Err(BlockError::TooDeep { line: action.line(source) });
                }
                open_blocks.push(action);
            }
            ("end", Some(_)) => drop(open_blocks.pop()),
            ("else", Some("if" | "range" | "with")) => {}
            (keyword @ ("end" | "else"), _) => {
                return Err(BlockError::Unexpected {
                    line: action.line(source),
                    keyword: keyword.into(),
                });
            }
            _ => {}
        }
    }

    match open_blocks.pop() {
        Some(action) => Err(BlockError::MissingEnd {
            line: action.line(source),
            keyword: action.keyword().into(),
        }),
        None => Ok(()),
    }
}

/// Returns whether the text after `{{` starts with an `else` that is followed by another keyword.
fn is_chained_branch(text: &str) -> bool {
    let rest = text.trim_start_matches('-').trim_start().strip_prefix("else");
    rest.is_some_and(|rest| !rest.trim_start().starts_with(['}', '-']))
}

/// Returns the actions of a template in order.
pub(super) fn actions(source: &str) -> impl Iterator<Item = Action<'_>> {
    let mut position = 0;
    std::iter::from_fn(move || {
        let offset = position + source[position..].find("{{")?;
        let rest = &source[offset + 2..];
        let (length, code_len) = measure(rest);
        position = offset + 2 + length;

        let text = strip_trim_markers(&rest[..length]).trim();
        Some(Action { offset, text, code_len, is_closed: length < rest.len() })
    })
}

/// Removes the hyphens of `{{- ` and ` -}}`. Without the space, a hyphen is a minus sign.
fn strip_trim_markers(text: &str) -> &str {
    let text =
        text.strip_prefix('-').filter(|rest| rest.starts_with(char::is_whitespace)).unwrap_or(text);
    text.strip_suffix('-').filter(|rest| rest.ends_with(char::is_whitespace)).unwrap_or(text)
}

/// Returns the length in bytes of an action up to its closing braces, and the part of it outside
/// strings and comments.
///
/// Must delimit comments and literals exactly like the `gotmpl` lexer. Otherwise a quote could hide
/// actions from the limits.
fn measure(action: &str) -> (usize, usize) {
    let comment = action.strip_prefix('-').unwrap_or(action).trim_start().strip_prefix("/*");
    let code = match comment {
        Some(comment) => comment.split_once("*/").map_or("", |(_, rest)| rest),
        None => action,
    };
    let start = action.len() - code.len();

    let mut quote = None;
    let mut is_escaped = false;
    let mut code_len = 0;
    for (offset, ch) in code.char_indices() {
        code_len += usize::from(quote.is_none());
        match quote {
            Some(_) if is_escaped => is_escaped = false,
            Some(delimiter) if ch == '\\' && delimiter != '`' => is_escaped = true,
            Some(delimiter) if ch == delimiter => quote = None,
            Some(_) => {}
            // Unlike Go, `gotmpl` accepts an unescaped quote as a character literal.
            None if code[offset..].starts_with("''") => {
                quote = Some(ch);
                is_escaped = true;
            }
            None if matches!(ch, '"' | '\'' | '`') => quote = Some(ch),
            None if code[offset..].starts_with("}}") => return (start + offset, code_len),
            None => {}
        }
    }
    (action.len(), code_len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_unbalanced_blocks() {
        for valid in [
            "{{if .A}}x{{else if .B}}y{{else}}z{{end}}",
            "{{- range .A -}}{{\"{{end}}\"}}{{`}}`}}{{end}}",
            "{{/* {{end}} */}}{{define \"x\"}}{{end}}",
            "}} {{.A",
        ] {
            assert_eq!(check(valid), Ok(()), "{valid}");
        }
        let error = |source| check(source).unwrap_err().to_string();
        assert_eq!(error("a\n{{end}}"), "2: unexpected {{end}}");
        assert_eq!(error("{{range .A}}"), "1: missing {{end}} for {{range}}");
        assert!(check("{{define \"x\"}}{{else}}{{end}}").is_err());
    }

    #[test]
    fn limits_chained_branches() {
        let chain = |count| format!("{{{{if 0}}}}{}{{{{end}}}}", "{{- else if 0}}".repeat(count));
        assert_eq!(check(&chain(MAX_CHAINED_BRANCHES)), Ok(()));
        assert_eq!(check(&chain(MAX_CHAINED_BRANCHES + 1)), Err(BlockError::TooManyBranches));
    }
}
