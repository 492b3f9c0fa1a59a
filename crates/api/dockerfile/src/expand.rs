//! Variable substitution and quote removal.
//!
//! `${x:-y}`, `${x:+y}` and `${x:?message}` handle a variable that is unset or empty (without the
//! colon: only unset). `#`, `##`, `%` and `%%` remove a prefix or suffix; `/` and `//` replace a
//! substring.

use std::cell::Cell;
use std::iter::Peekable;
use std::str::Chars;

use crate::glob::{Glob, GlobError};

/// Callback that returns the value of a variable, or `None` if it is unset.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Maximum size of an expanded string, in bytes. Without a limit, every line could double the size
/// of a value.
const MAX_EXPANDED_LEN: usize = 1 << 20;
/// Maximum total size of the values substituted in one instruction, in bytes.
const INSTRUCTION_BUDGET: usize = 4 << 20;
/// Maximum nesting depth of substitutions.
const MAX_DEPTH: usize = 32;
/// Maximum length in bytes of a value used in pattern substitution.
const MAX_MATCH_INPUT_LEN: usize = 4096;
/// Maximum length of a substitution pattern, in bytes.
const MAX_PATTERN_LEN: usize = 256;

/// An error in the expansion of variables.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExpandError {
    #[error("syntax error: missing '}}'")]
    MissingBrace,
    #[error("syntax error: bad substitution")]
    BadSubstitution,
    #[error("unexpected end of statement while looking for matching single-quote")]
    UnclosedSingleQuote,
    #[error("unexpected end of statement while looking for matching double-quote")]
    UnclosedDoubleQuote,
    #[error("unsupported modifier ({0}) in substitution")]
    UnsupportedModifier(String),
    #[error(transparent)]
    Pattern(#[from] GlobError),

    /// `${name?}` refers to a variable without a value.
    #[error("{name}: not allowed to be unset")]
    Unset { name: String },
    /// `${name?message}` refers to a variable without a value.
    #[error("{name}: {message}")]
    UnsetWithMessage { name: String, message: String },

    #[error("the substituted variables exceed {limit} bytes in total")]
    BudgetExceeded { limit: usize },
    #[error("variable nesting exceeds the maximum depth of {MAX_DEPTH}")]
    TooDeep,
    #[error("expanded value is longer than {MAX_EXPANDED_LEN} bytes")]
    TooLong,
    #[error(
        "pattern substitution is not supported for values longer than {MAX_MATCH_INPUT_LEN} bytes"
    )]
    MatchInputTooLong,
    #[error("substitution pattern has more than {MAX_PATTERN_LEN} bytes")]
    PatternTooLong,
}

/// Substitutes variables in `text` and removes quotes. A character preceded by `escape` is treated
/// literally. Fails on a syntax error or if a size or nesting limit is exceeded.
pub fn expand(text: &str, escape: char, lookup: Lookup<'_>) -> Result<String, ExpandError> {
    Budget::default().expand(text, escape, lookup)
}

/// Limit on the total size of substituted values across several expansions. A per-string limit is
/// not enough, because an instruction can have 100,000 arguments that all refer to the same large
/// value. The default is the budget for one instruction.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    spent: Cell<usize>,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(INSTRUCTION_BUDGET)
    }
}

impl Budget {
    /// Creates a budget of `limit` bytes.
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, spent: Cell::new(0) }
    }

    /// Like [`expand`], but charges this budget.
    pub(crate) fn expand(
        &self,
        text: &str,
        escape: char,
        lookup: Lookup<'_>,
    ) -> Result<String, ExpandError> {
        Expander { chars: text.chars().peekable(), escape, lookup, depth: 0, budget: self }
            .expand_until(None)
    }

    /// Expands a heredoc, in which quotes are ordinary characters.
    pub(crate) fn expand_heredoc(
        &self,
        text: &str,
        escape: char,
        lookup: Lookup<'_>,
    ) -> Result<String, ExpandError> {
        Expander { chars: text.chars().peekable(), escape, lookup, depth: 0, budget: self }
            .expand_heredoc()
    }

    fn charge(&self, bytes: usize) -> Result<(), ExpandError> {
        self.spent.set(self.spent.get().saturating_add(bytes));
        if self.spent.get() > self.limit {
            return Err(ExpandError::BudgetExceeded { limit: self.limit });
        }
        Ok(())
    }
}

struct Expander<'a> {
    chars: Peekable<Chars<'a>>,
    escape: char,
    lookup: Lookup<'a>,
    depth: usize,
    budget: &'a Budget,
}

impl Expander<'_> {
    /// Expands the input up to and including `terminator`, or to its end if there is none.
    fn expand_until(&mut self, terminator: Option<char>) -> Result<String, ExpandError> {
        let mut text = String::new();
        while let Some(ch) = self.chars.next() {
            match ch {
                _ if terminator == Some(ch) => return Ok(text),
                '\'' => self.read_single_quoted(&mut text)?,
                '"' => self.read_double_quoted(&mut text)?,
                '$' => text.push_str(&self.expand_variable()?),
                _ if ch == self.escape => text.extend(self.chars.next()),
                _ => text.push(ch),
            }
            check_length(&text)?;
        }

        match terminator {
            None => Ok(text),
            Some(_) => Err(ExpandError::MissingBrace),
        }
    }

    fn expand_heredoc(&mut self) -> Result<String, ExpandError> {
        let mut text = String::new();
        while let Some(ch) = self.chars.next() {
            match ch {
                '$' => text.push_str(&self.expand_variable()?),
                _ if ch == self.escape => text.push(self.read_escaped(&['$', self.escape])),
                _ => text.push(ch),
            }
            check_length(&text)?;
        }
        Ok(text)
    }

    fn read_single_quoted(&mut self, text: &mut String) -> Result<(), ExpandError> {
        for ch in self.chars.by_ref() {
            match ch {
                '\'' => return Ok(()),
                _ => text.push(ch),
            }
        }
        Err(ExpandError::UnclosedSingleQuote)
    }

    fn read_double_quoted(&mut self, text: &mut String) -> Result<(), ExpandError> {
        while let Some(ch) = self.chars.next() {
            match ch {
                '"' => return Ok(()),
                '$' => text.push_str(&self.expand_variable()?),
                _ if ch == self.escape => text.push(self.read_escaped(&['"', '$', self.escape])),
                _ => text.push(ch),
            }
            check_length(text)?;
        }
        Err(ExpandError::UnclosedDoubleQuote)
    }

    /// Reads the character after an escape character if it is `escapable`. Before any other
    /// character, the escape character stands for itself.
    fn read_escaped(&mut self, escapable: &[char]) -> char {
        self.chars.next_if(|next| escapable.contains(next)).unwrap_or(self.escape)
    }

    /// Expands the variable reference following a `$`.
    fn expand_variable(&mut self) -> Result<String, ExpandError> {
        if self.chars.next_if_eq(&'{').is_none() {
            let name = self.parse_name();
            let value = (self.lookup)(&name).unwrap_or_default();
            self.budget.charge(value.len())?;
            return Ok(if name.is_empty() { "$".to_owned() } else { value });
        }

        let name = self.parse_name();
        if name.is_empty() {
            return Err(ExpandError::BadSubstitution);
        }
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(ExpandError::TooDeep);
        }

        let value = (self.lookup)(&name);
        // Charge for the value even if the modifier discards it, then for any bytes that the
        // modifier adds.
        let length = value.as_ref().map_or(0, String::len);
        self.budget.charge(length)?;
        let modified = self.apply_modifier(&name, value)?;
        self.budget.charge(modified.len().saturating_sub(length))?;

        self.depth -= 1;
        Ok(modified)
    }

    /// Reads a variable name. As in a shell, a name that starts with a digit contains only digits.
    fn parse_name(&mut self) -> String {
        let Some(first) = self.chars.next_if(is_name_char) else { return String::new() };
        let continues_name =
            if first.is_ascii_digit() { char::is_ascii_digit } else { is_name_char };

        let mut name = first.to_string();
        while let Some(ch) = self.chars.next_if(continues_name) {
            name.push(ch);
        }
        name
    }

    /// Parses the remainder of `${…}` and applies its modifier to `value`.
    fn apply_modifier(&mut self, name: &str, value: Option<String>) -> Result<String, ExpandError> {
        let modifier = self.chars.next().ok_or(ExpandError::MissingBrace)?;
        match modifier {
            '}' => Ok(value.unwrap_or_default()),
            '-' | '+' | '?' => self.apply_conditional(modifier, name, value),
            ':' => {
                let operator = self.chars.next().ok_or(ExpandError::MissingBrace)?;
                if !matches!(operator, '-' | '+' | '?') {
                    return Err(ExpandError::UnsupportedModifier(format!(":{operator}")));
                }
                // With the colon, an empty variable counts as unset.
                self.apply_conditional(operator, name, value.filter(|value| !value.is_empty()))
            }
            '#' | '%' => {
                let is_prefix = modifier == '#';
                let is_longest = self.chars.next_if_eq(&modifier).is_some();
                let pattern = self.expand_until(Some('}'))?;
                trim_match(&value.unwrap_or_default(), &pattern, is_prefix, is_longest)
            }
            '/' => {
                let replace_all = self.chars.next_if_eq(&'/').is_some();
                let pattern = self.expand_until(Some('/'))?;
                let replacement = self.expand_until(Some('}'))?;
                replace_matches(&value.unwrap_or_default(), &pattern, &replacement, replace_all)
            }
            _ => Err(ExpandError::UnsupportedModifier(modifier.to_string())),
        }
    }

    /// Reads the operand of `operator`, which is `-`, `+` or `?`, and applies it to `value`.
    fn apply_conditional(
        &mut self,
        operator: char,
        name: &str,
        value: Option<String>,
    ) -> Result<String, ExpandError> {
        let operand = self.expand_until(Some('}'))?;
        match (operator, value) {
            ('+', Some(_)) | ('-', None) => Ok(operand),
            ('+', None) => Ok(String::new()),
            (_, Some(value)) => Ok(value),
            (_, None) if operand.is_empty() => Err(ExpandError::Unset { name: name.to_owned() }),
            (_, None) => {
                Err(ExpandError::UnsetWithMessage { name: name.to_owned(), message: operand })
            }
        }
    }
}

fn is_name_char(ch: &char) -> bool {
    ch.is_ascii_alphanumeric() || *ch == '_'
}

fn check_length(text: &str) -> Result<(), ExpandError> {
    if text.len() > MAX_EXPANDED_LEN {
        return Err(ExpandError::TooLong);
    }
    Ok(())
}

/// Compiles a substitution pattern. The value and the pattern are both limited in length because
/// matching time is proportional to their product.
fn compile_pattern(value: &str, pattern: &str) -> Result<Glob, ExpandError> {
    if value.len() > MAX_MATCH_INPUT_LEN {
        return Err(ExpandError::MatchInputTooLong);
    }
    if pattern.len() > MAX_PATTERN_LEN {
        return Err(ExpandError::PatternTooLong);
    }
    Ok(Glob::parse_text_pattern(pattern)?)
}

/// Removes the shortest or longest prefix or suffix of `value` that matches `pattern`.
fn trim_match(
    value: &str,
    pattern: &str,
    is_prefix: bool,
    is_longest: bool,
) -> Result<String, ExpandError> {
    let pattern = compile_pattern(value, pattern)?;
    let match_lengths = if is_prefix {
        pattern.matching_prefix_lengths(value.chars())
    } else {
        pattern.reversed().matching_prefix_lengths(value.chars().rev())
    };

    let selected = if is_longest { match_lengths.last() } else { match_lengths.first() };
    let length = selected.copied().unwrap_or(0);
    let remainder = if is_prefix { &value[length..] } else { &value[..value.len() - length] };
    Ok(remainder.to_owned())
}

/// Replaces the first match of `pattern` in `value`, or all matches. Matching is greedy.
fn replace_matches(
    value: &str,
    pattern: &str,
    replacement: &str,
    replace_all: bool,
) -> Result<String, ExpandError> {
    let pattern = compile_pattern(value, pattern)?;

    // Find where matches start in one reverse pass, as distances from the end of the value.
    // Attempting a match at every offset would take quadratic time.
    let suffix_lengths =
        pattern.reversed().unanchored().matching_prefix_lengths(value.chars().rev());

    let mut output = String::new();
    let mut copied_until = 0;
    for start in suffix_lengths.iter().rev().map(|length| value.len() - length) {
        // This match starts inside the one that was just replaced.
        if start < copied_until {
            continue;
        }
        let lengths = pattern.matching_prefix_lengths(value[start..].chars());
        let Some(&length @ 1..) = lengths.last() else { continue };

        output.push_str(&value[copied_until..start]);
        output.push_str(replacement);
        check_length(&output)?;
        copied_until = start + length;
        if !replace_all {
            break;
        }
    }

    Ok(output + &value[copied_until..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup_var(name: &str) -> Option<String> {
        let variables = [("x", "1"), ("empty", ""), ("path", "/usr/lib/lib.so.1"), ("_a1", "z")];
        variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
    }

    #[test]
    fn expansion_matches_docker() {
        for (text, expected) in [
            ("$x", "1"),
            ("a${x}b$x", "a1b1"),
            ("$_a1-$none.", "z-."),
            (r"\$x \\ \a", r"$x \ a"),
            ("'$x' \"$x\"", "$x 1"),
            (r#""a\"b\n\$x""#, r#"a"b\n$x"#),
            ("100$ $", "100$ $"),
            ("${none:-d} ${empty:-d} ${empty-d} ${x:-d}", "d d  1"),
            ("${x:+y}${none:+y}${empty+y}${empty:+y}", "yy"),
            ("${none:-${x:-n}} ${none:-'a}b'}", "1 a}b"),
            ("${x:?no} ${empty?no}", "1 "),
            ("${path#*/} ${path##*/}", "usr/lib/lib.so.1 lib.so.1"),
            ("${path%.*} ${path%%.*}", "/usr/lib/lib.so /usr/lib/lib"),
            ("${path/lib/x} ${path//lib/x}", "/usr/x/lib.so.1 /usr/x/x.so.1"),
        ] {
            assert_eq!(expand(text, '\\', &lookup_var).as_deref(), Ok(expected), "{text}");
        }
        assert_eq!(expand(r"`$x c:\a", '`', &lookup_var).as_deref(), Ok(r"$x c:\a"));
    }

    #[test]
    fn pattern_substitution_on_long_value_is_fast() {
        let long = |_: &str| Some("a".repeat(MAX_MATCH_INPUT_LEN));
        let pattern = "*a".repeat(MAX_PATTERN_LEN / 2 - 1);
        for text in ["${v#P*b}", "${v##P*b}", "${v%b*P}", "${v/P*b/x}", "${v//P*b/x}"] {
            let text = text.replace('P', &pattern[..MAX_PATTERN_LEN - 2]);
            assert_eq!(expand(&text, '\\', &long).unwrap().len(), MAX_MATCH_INPUT_LEN);
        }
        let cpu_time = nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap();
        assert!(cpu_time.tv_sec() < 5, "used {cpu_time} of CPU time");
    }

    #[test]
    fn rejects_invalid_or_oversized_substitutions() {
        for (text, reason) in [
            ("${x", "missing '}'"),
            ("${}", "bad substitution"),
            ("${x:=1}", "unsupported modifier (:=)"),
            ("${none:?must be set}", "none: must be set"),
            ("'a", "single-quote"),
            ("\"a", "double-quote"),
        ] {
            let error = expand(text, '\\', &lookup_var).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
        assert!(expand(&"${x:-".repeat(100_000), '\\', &lookup_var).is_err());
        assert!(expand(&"${a:+".repeat(100_000), '\\', &lookup_var).is_err());
        let heredoc = "\"$x\" 'a' \\$x \\n\n";
        assert_eq!(
            Budget::default().expand_heredoc(heredoc, '\\', &lookup_var).as_deref(),
            Ok("\"1\" 'a' $x \\n\n")
        );
        let long_pattern = format!("${{path//{}/x}}", "*a".repeat(200));
        assert!(
            expand(&long_pattern, '\\', &lookup_var)
                .unwrap_err()
                .to_string()
                .contains("more than 256 bytes")
        );
        let long_replacement = format!("${{path//?/{}}}", "x".repeat(300 << 10));
        assert!(
            expand(&long_replacement, '\\', &lookup_var)
                .unwrap_err()
                .to_string()
                .contains("longer than")
        );
        let long = |_: &str| Some("x".repeat(600 << 10));
        assert!(expand("$a$a", '\\', &long).unwrap_err().to_string().contains("longer than"));
    }

    #[test]
    fn instruction_arguments_share_one_budget() {
        let lookup = |_: &str| Some("x".repeat(500_000));
        for line in ["ENV", "LABEL", "VOLUME", "EXPOSE", "COPY"] {
            for arg in [" a=$big", " a=${big:+x}"] {
                let file = format!("FROM a\n{line}{}", arg.repeat(20));
                let file = crate::Dockerfile::parse(&file).unwrap();
                let instruction = file.stages[0].steps[0].instruction.clone();
                let error = instruction.expand('\\', &lookup).map(drop).unwrap_err().to_string();
                assert!(error.contains("variables exceed"), "{line}{arg}: {error}");
            }
        }
        let file = crate::Dockerfile::parse("FROM $big").unwrap();
        assert!(file.plan(None, &lookup).is_err());
    }
}
