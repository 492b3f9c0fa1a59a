//! Variable substitution and quote removal.
//!
//! `${x:-y}`, `${x:+y}` and `${x:?message}` handle a variable that is unset or empty (without the colon: only unset).
//! `#`, `##`, `%` and `%%` remove a prefix or suffix; `/` and `//` replace a substring.

use std::cell::Cell;
use std::iter::Peekable;
use std::str::Chars;

use crate::glob::Glob;

/// Callback that returns the value of a variable, or `None` if it is unset.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Maximum size of an expanded string, in bytes. Without a limit, every line could double the size of a value.
const MAX_EXPANDED_LEN: usize = 1 << 20;
/// Maximum total size of the values substituted in one instruction, in bytes.
const INSTRUCTION_BUDGET: usize = 4 << 20;
/// Maximum nesting depth of substitutions.
const MAX_DEPTH: usize = 32;
/// Maximum length in bytes of a value used in pattern substitution.
const MAX_MATCH_INPUT_LEN: usize = 4096;
/// Maximum length of a substitution pattern, in bytes.
const MAX_PATTERN_LEN: usize = 256;

/// Substitutes variables in `text` and removes quotes. A character preceded by `escape` is treated literally. Fails on a
/// syntax error or if a size or nesting limit is exceeded.
pub fn expand(text: &str, escape: char, lookup: Lookup<'_>) -> Result<String, String> {
    Budget::default().expand(text, escape, lookup)
}

/// Limit on the total size of substituted values across several expansions. A per-string limit is not enough, because an
/// instruction can have 100,000 arguments that all refer to the same large value. The default is the budget for one
/// instruction.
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
    ) -> Result<String, String> {
        Expander { chars: text.chars().peekable(), escape, lookup, depth: 0, budget: self }
            .expand_until(None)
    }

    /// Expands a heredoc, in which quotes are ordinary characters.
    pub(crate) fn expand_heredoc(
        &self,
        text: &str,
        escape: char,
        lookup: Lookup<'_>,
    ) -> Result<String, String> {
        Expander { chars: text.chars().peekable(), escape, lookup, depth: 0, budget: self }
            .expand_heredoc()
    }

    fn charge(&self, bytes: usize) -> Result<(), String> {
        self.spent.set(self.spent.get().saturating_add(bytes));
        match self.spent.get() <= self.limit {
            true => Ok(()),
            false => Err(format!("the substituted variables exceed {} bytes in total", self.limit)),
        }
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
    /// Expands input until it consumes one of the `terminators`, or to the end of input if `terminators` is `None`.
    fn expand_until(&mut self, terminators: Option<&[char]>) -> Result<String, String> {
        let mut text = String::new();
        while let Some(ch) = self.chars.next() {
            match ch {
                _ if terminators.is_some_and(|stop| stop.contains(&ch)) => return Ok(text),
                '\'' => self.read_single_quoted(&mut text)?,
                '"' => self.read_double_quoted(&mut text)?,
                '$' => text.push_str(&self.expand_variable()?),
                _ if ch == self.escape => text.extend(self.chars.next()),
                _ => text.push(ch),
            }
            check_length(&text)?;
        }
        match terminators {
            None => Ok(text),
            Some(_) => Err("syntax error: missing '}'".to_owned()),
        }
    }

    fn expand_heredoc(&mut self) -> Result<String, String> {
        let mut text = String::new();
        while let Some(ch) = self.chars.next() {
            match ch {
                '$' => text.push_str(&self.expand_variable()?),
                _ if ch == self.escape => {
                    let is_escapable = |next: &char| ['$', self.escape].contains(next);
                    text.push(self.chars.next_if(is_escapable).unwrap_or(ch));
                }
                _ => text.push(ch),
            }
            check_length(&text)?;
        }
        Ok(text)
    }

    fn read_single_quoted(&mut self, text: &mut String) -> Result<(), String> {
        for ch in self.chars.by_ref() {
            match ch {
                '\'' => return Ok(()),
                _ => text.push(ch),
            }
        }
        Err("unexpected end of statement while looking for matching single-quote".to_owned())
    }

    fn read_double_quoted(&mut self, text: &mut String) -> Result<(), String> {
        while let Some(ch) = self.chars.next() {
            match ch {
                '"' => return Ok(()),
                '$' => text.push_str(&self.expand_variable()?),
                _ if ch == self.escape => {
                    // Inside double quotes, only these characters can be escaped. Before any other, the escape character
                    // is literal.
                    let is_escapable = |next: &char| ['"', '$', self.escape].contains(next);
                    text.push(self.chars.next_if(is_escapable).unwrap_or(ch));
                }
                _ => text.push(ch),
            }
            check_length(text)?;
        }
        Err("unexpected end of statement while looking for matching double-quote".to_owned())
    }

    /// Expands the variable reference following a `$`.
    fn expand_variable(&mut self) -> Result<String, String> {
        if self.chars.next_if_eq(&'{').is_none() {
            let name = self.parse_name();
            let value = (self.lookup)(&name).unwrap_or_default();
            self.budget.charge(value.len())?;
            return Ok(if name.is_empty() { "$".to_owned() } else { value });
        }
        let name = self.parse_name();
        if name.is_empty() {
            return Err("syntax error: bad substitution".to_owned());
        }
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(format!("variable nesting exceeds the maximum depth of {MAX_DEPTH}"));
        }
        let value = (self.lookup)(&name);
        // Charge for the value even if the modifier discards it, then for any bytes that the modifier adds.
        let length = value.as_ref().map_or(0, String::len);
        self.budget.charge(length)?;
        let modified = self.apply_modifier(&name, value)?;
        self.budget.charge(modified.len().saturating_sub(length))?;
        self.depth -= 1;
        Ok(modified)
    }

    /// Reads a variable name. As in a shell, a name that starts with a digit contains only digits.
    fn parse_name(&mut self) -> String {
        let is_name_char = |ch: &char| ch.is_ascii_alphanumeric() || *ch == '_';
        let Some(first) = self.chars.next_if(is_name_char) else { return String::new() };
        let mut name = first.to_string();
        let continues_name = |ch: &char| match first.is_ascii_digit() {
            true => ch.is_ascii_digit(),
            false => is_name_char(ch),
        };
        while let Some(ch) = self.chars.next_if(continues_name) {
            name.push(ch);
        }
        name
    }

    /// Parses the remainder of `${…}` and applies its modifier to `value`.
    fn apply_modifier(&mut self, name: &str, value: Option<String>) -> Result<String, String> {
        let unsupported = |modifier| format!("unsupported modifier ({modifier}) in substitution");
        let first = self.chars.next().ok_or("syntax error: missing '}'")?;
        match first {
            '}' => Ok(value.unwrap_or_default()),
            ':' => {
                let operator = self.chars.next().ok_or("syntax error: missing '}'")?;
                let value = value.filter(|value| !value.is_empty());
                self.apply_conditional(operator, name, value)
                    .unwrap_or_else(|| Err(unsupported(format!(":{operator}"))))
            }
            '#' | '%' => {
                let is_longest = self.chars.next_if_eq(&first).is_some();
                let pattern = self.expand_until(Some(&['}']))?;
                trim_match(&value.unwrap_or_default(), &pattern, first == '#', is_longest)
            }
            '/' => {
                let replace_all = self.chars.next_if_eq(&'/').is_some();
                let pattern = self.expand_until(Some(&['/']))?;
                let replacement = self.expand_until(Some(&['}']))?;
                replace_matches(&value.unwrap_or_default(), &pattern, &replacement, replace_all)
            }
            _ => self
                .apply_conditional(first, name, value)
                .unwrap_or_else(|| Err(unsupported(first.to_string()))),
        }
    }

    /// Applies the `-`, `+` or `?` operator. Returns `None` for any other operator.
    fn apply_conditional(
        &mut self,
        operator: char,
        name: &str,
        value: Option<String>,
    ) -> Option<Result<String, String>> {
        if !['-', '+', '?'].contains(&operator) {
            return None;
        }
        let operand = match self.expand_until(Some(&['}'])) {
            Ok(operand) => operand,
            error => return Some(error),
        };
        Some(match (operator, value) {
            ('-', value) => Ok(value.unwrap_or(operand)),
            ('+', value) => Ok(value.map(|_| operand).unwrap_or_default()),
            (_, Some(value)) => Ok(value),
            (_, None) if operand.is_empty() => Err(format!("{name}: not allowed to be unset")),
            (_, None) => Err(format!("{name}: {operand}")),
        })
    }
}

fn check_length(text: &str) -> Result<(), String> {
    match text.len() {
        0..=MAX_EXPANDED_LEN => Ok(()),
        _ => Err(format!("expanded value is longer than {MAX_EXPANDED_LEN} bytes")),
    }
}

/// Compiles a substitution pattern. The value and the pattern are both limited in length because matching time is
/// proportional to their product.
fn compile_pattern(value: &str, pattern: &str) -> Result<Glob, String> {
    if value.len() > MAX_MATCH_INPUT_LEN {
        return Err(format!(
            "pattern substitution is not supported for values longer than {MAX_MATCH_INPUT_LEN} \
             bytes"
        ));
    }
    if pattern.len() > MAX_PATTERN_LEN {
        return Err(format!("substitution pattern has more than {MAX_PATTERN_LEN} bytes"));
    }
    Glob::parse_text_pattern(pattern)
}

/// Removes the shortest or longest prefix or suffix of `value` that matches `pattern`.
fn trim_match(
    value: &str,
    pattern: &str,
    is_prefix: bool,
    is_longest: bool,
) -> Result<String, String> {
    let pattern = compile_pattern(value, pattern)?;
    let match_lengths = match is_prefix {
        true => pattern.matching_prefix_lengths(value.chars()),
        false => pattern.reversed().matching_prefix_lengths(value.chars().rev()),
    };
    let selected = if is_longest { match_lengths.last() } else { match_lengths.first() };
    let length = selected.copied().unwrap_or(0);
    Ok(if is_prefix { &value[length..] } else { &value[..value.len() - length] }.to_owned())
}

/// Replaces the first match of `pattern` in `value`, or all matches. Matching is greedy.
fn replace_matches(
    value: &str,
    pattern: &str,
    replacement: &str,
    replace_all: bool,
) -> Result<String, String> {
    let pattern = compile_pattern(value, pattern)?;
    // Find where matches start in one reverse pass, as distances from the end of the value. Attempting a match at every
    // offset would take quadratic time.
    let suffix_lengths =
        pattern.reversed().unanchored().matching_prefix_lengths(value.chars().rev());
    let (mut output, mut copied_until) = (String::new(), 0);
    for start in suffix_lengths.iter().rev().map(|length| value.len() - length) {
        let longest =
            || pattern.matching_prefix_lengths(value[start..].chars()).last().copied().unwrap_or(0);
        let length = if start < copied_until { 0 } else { longest() };
        if length > 0 {
            output.push_str(&value[copied_until..start]);
            output.push_str(replacement);
            check_length(&output)?;
            copied_until = start + length;
            if !replace_all {
                break;
            }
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
            let error = expand(text, '\\', &lookup_var).unwrap_err();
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
            expand(&long_pattern, '\\', &lookup_var).unwrap_err().contains("more than 256 bytes")
        );
        let long_replacement = format!("${{path//?/{}}}", "x".repeat(300 << 10));
        assert!(expand(&long_replacement, '\\', &lookup_var).unwrap_err().contains("longer than"));
        let long = |_: &str| Some("x".repeat(600 << 10));
        assert!(expand("$a$a", '\\', &long).unwrap_err().contains("longer than"));
    }

    #[test]
    fn instruction_arguments_share_one_budget() {
        let lookup = |_: &str| Some("x".repeat(500_000));
        for line in ["ENV", "LABEL", "VOLUME", "EXPOSE", "COPY"] {
            for arg in [" a=$big", " a=${big:+x}"] {
                let file = format!("FROM a\n{line}{}", arg.repeat(20));
                let file = crate::Dockerfile::parse(&file).unwrap();
                let instruction = file.stages[0].steps[0].instruction.clone();
                let error = instruction.expand('\\', &lookup).map(drop).unwrap_err();
                assert!(error.contains("variables exceed"), "{line}{arg}: {error}");
            }
        }
        let file = crate::Dockerfile::parse("FROM $big").unwrap();
        assert!(file.plan(None, &lookup).is_err());
    }
}
