//! Fills in variables, and takes the quotes away.
//!
//! `${x:-y}`, `${x:+y}` and `${x:?why}` say what happens to a variable that is missing or empty (without the colon: missing);
//! `#`, `##`, `%` and `%%` cut off its beginning or end, `/` and `//` replace a part of it.

use std::cell::Cell;
use std::iter::Peekable;
use std::str::Chars;

use crate::glob::Glob;

/// The value of a variable, if there is one.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Most bytes of a text with its variables. Each line may double what the one before it has made.
const MAX_LENGTH: usize = 1 << 20;
/// Maximum total bytes of the variables that one instruction substitutes.
const INSTRUCTION_BUDGET: usize = 4 << 20;
/// Most variables within one another.
const MAX_DEPTH: usize = 32;
/// Most letters of a value that is compared with a pattern, part by part.
const MAX_CUT: usize = 4096;
/// Most bytes of such a pattern.
const MAX_PATTERN: usize = 256;

/// A text as the instruction means it. `escape` is the letter before one that is to be taken as it is.
pub fn expand(text: &str, escape: char, lookup: Lookup<'_>) -> Result<String, String> {
    Budget::default().expand(text, escape, lookup)
}

/// Limits the total size of the variables that several expansions substitute. An instruction can have 100,000 words, and each
/// can refer to the same large value. The default is the budget of one instruction.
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
        Expander { rest: text.chars().peekable(), escape, lookup, depth: 0, budget: self }
            .until(None)
    }

    /// Expands a heredoc, in which quotes are ordinary characters.
    pub(crate) fn expand_document(
        &self,
        text: &str,
        escape: char,
        lookup: Lookup<'_>,
    ) -> Result<String, String> {
        Expander { rest: text.chars().peekable(), escape, lookup, depth: 0, budget: self }
            .document()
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
    rest: Peekable<Chars<'a>>,
    escape: char,
    lookup: Lookup<'a>,
    depth: usize,
    budget: &'a Budget,
}

impl Expander<'_> {
    /// Reads up to one of these letters, and takes that too. Without any, up to the end.
    fn until(&mut self, stop: Option<&[char]>) -> Result<String, String> {
        let mut text = String::new();
        while let Some(letter) = self.rest.next() {
            match letter {
                _ if stop.is_some_and(|stop| stop.contains(&letter)) => return Ok(text),
                '\'' => self.quoted(&mut text)?,
                '"' => self.double_quoted(&mut text)?,
                '$' => text.push_str(&self.variable()?),
                _ if letter == self.escape => text.extend(self.rest.next()),
                _ => text.push(letter),
            }
            check_made(&text)?;
        }
        match stop {
            None => Ok(text),
            Some(_) => Err("syntax error: missing '}'".to_owned()),
        }
    }

    fn document(&mut self) -> Result<String, String> {
        let mut text = String::new();
        while let Some(letter) = self.rest.next() {
            match letter {
                '$' => text.push_str(&self.variable()?),
                _ if letter == self.escape => {
                    let is_meant = |next: &char| ['$', self.escape].contains(next);
                    text.push(self.rest.next_if(is_meant).unwrap_or(letter));
                }
                _ => text.push(letter),
            }
            check_made(&text)?;
        }
        Ok(text)
    }

    fn quoted(&mut self, text: &mut String) -> Result<(), String> {
        for letter in self.rest.by_ref() {
            match letter {
                '\'' => return Ok(()),
                _ => text.push(letter),
            }
        }
        Err("unexpected end of statement while looking for matching single-quote".to_owned())
    }

    fn double_quoted(&mut self, text: &mut String) -> Result<(), String> {
        while let Some(letter) = self.rest.next() {
            match letter {
                '"' => return Ok(()),
                '$' => text.push_str(&self.variable()?),
                _ if letter == self.escape => {
                    // Other letters keep what is before them.
                    let is_meant = |next: &char| ['"', '$', self.escape].contains(next);
                    text.push(self.rest.next_if(is_meant).unwrap_or(letter));
                }
                _ => text.push(letter),
            }
            check_made(text)?;
        }
        Err("unexpected end of statement while looking for matching double-quote".to_owned())
    }

    /// What follows a dollar sign.
    fn variable(&mut self) -> Result<String, String> {
        if self.rest.next_if_eq(&'{').is_none() {
            let name = self.name();
            let value = (self.lookup)(&name).unwrap_or_default();
            self.budget.charge(value.len())?;
            return Ok(if name.is_empty() { "$".to_owned() } else { value });
        }
        let name = self.name();
        if name.is_empty() {
            return Err("syntax error: bad substitution".to_owned());
        }
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(format!("more than {MAX_DEPTH} variables within one another"));
        }
        let value = (self.lookup)(&name);
        // The value was copied even if the modifier discards it, and a modifier can make it longer.
        let length = value.as_ref().map_or(0, String::len);
        self.budget.charge(length)?;
        let changed = self.changed(&name, value)?;
        self.budget.charge(changed.len().saturating_sub(length))?;
        self.depth -= 1;
        Ok(changed)
    }

    fn name(&mut self) -> String {
        let is_first = |letter: &char| letter.is_ascii_alphanumeric() || *letter == '_';
        let Some(first) = self.rest.next_if(is_first) else { return String::new() };
        let mut name = first.to_string();
        let is_next = |letter: &char| match first.is_ascii_digit() {
            true => letter.is_ascii_digit(),
            false => is_first(letter),
        };
        while let Some(letter) = self.rest.next_if(is_next) {
            name.push(letter);
        }
        name
    }

    /// The value after what the rest of `${…}` does to it.
    fn changed(&mut self, name: &str, value: Option<String>) -> Result<String, String> {
        let unsupported = |letter| format!("unsupported modifier ({letter}) in substitution");
        let first = self.rest.next().ok_or("syntax error: missing '}'")?;
        match first {
            '}' => Ok(value.unwrap_or_default()),
            ':' => {
                let letter = self.rest.next().ok_or("syntax error: missing '}'")?;
                let value = value.filter(|value| !value.is_empty());
                self.replaced(letter, name, value)
                    .unwrap_or_else(|| Err(unsupported(format!(":{letter}"))))
            }
            '#' | '%' => {
                let is_longest = self.rest.next_if_eq(&first).is_some();
                let pattern = self.until(Some(&['}']))?;
                cut(&value.unwrap_or_default(), &pattern, first == '#', is_longest)
            }
            '/' => {
                let is_each = self.rest.next_if_eq(&'/').is_some();
                let pattern = self.until(Some(&['/']))?;
                let new = self.until(Some(&['}']))?;
                replace(&value.unwrap_or_default(), &pattern, &new, is_each)
            }
            _ => self
                .replaced(first, name, value)
                .unwrap_or_else(|| Err(unsupported(first.to_string()))),
        }
    }

    /// What `-`, `+` and `?` make of a value. `None` for another letter.
    fn replaced(
        &mut self,
        letter: char,
        name: &str,
        value: Option<String>,
    ) -> Option<Result<String, String>> {
        if !['-', '+', '?'].contains(&letter) {
            return None;
        }
        let word = match self.until(Some(&['}'])) {
            Ok(word) => word,
            error => return Some(error),
        };
        Some(match (letter, value) {
            ('-', value) => Ok(value.unwrap_or(word)),
            ('+', value) => Ok(value.map(|_| word).unwrap_or_default()),
            (_, Some(value)) => Ok(value),
            (_, None) if word.is_empty() => Err(format!("{name}: not allowed to be unset")),
            (_, None) => Err(format!("{name}: {word}")),
        })
    }
}

fn check_made(text: &str) -> Result<(), String> {
    match text.len() {
        0..=MAX_LENGTH => Ok(()),
        _ => Err(format!("with its variables, it is longer than {MAX_LENGTH} bytes")),
    }
}

/// Reads the pattern for a part of a value. Both must be short, because every letter is compared with all of it.
fn part_of(value: &str, pattern: &str) -> Result<Glob, String> {
    if value.len() > MAX_CUT {
        return Err(format!("a value of more than {MAX_CUT} bytes cannot be cut"));
    }
    if pattern.len() > MAX_PATTERN {
        return Err(format!("the pattern for a value has more than {MAX_PATTERN} bytes"));
    }
    Glob::of_texts(pattern)
}

fn cut(value: &str, pattern: &str, is_begin: bool, is_longest: bool) -> Result<String, String> {
    let pattern = part_of(value, pattern)?;
    let fitting = match is_begin {
        true => pattern.ends(value.chars()),
        false => pattern.backwards().ends(value.chars().rev()),
    };
    let chosen = if is_longest { fitting.last() } else { fitting.first() };
    let length = chosen.copied().unwrap_or(0);
    Ok(if is_begin { &value[length..] } else { &value[..value.len() - length] }.to_owned())
}

fn replace(value: &str, pattern: &str, new: &str, is_each: bool) -> Result<String, String> {
    let pattern = part_of(value, pattern)?;
    // Where parts begin that fit. Looking for the end of one at each letter would take as long as the value is, each time.
    let begins = pattern.backwards().anywhere().ends(value.chars().rev());
    let (mut made, mut done) = (String::new(), 0);
    for begin in begins.iter().rev().map(|length| value.len() - length) {
        let longest = || pattern.ends(value[begin..].chars()).last().copied().unwrap_or(0);
        let length = if begin < done { 0 } else { longest() };
        if length > 0 {
            made.push_str(&value[done..begin]);
            made.push_str(new);
            check_made(&made)?;
            done = begin + length;
            if !is_each {
                break;
            }
        }
    }
    Ok(made + &value[done..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(name: &str) -> Option<String> {
        let known = [("x", "1"), ("empty", ""), ("path", "/usr/lib/lib.so.1"), ("_a1", "z")];
        known.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
    }

    #[test]
    fn variables_are_filled_in_as_docker_does() {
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
            assert_eq!(expand(text, '\\', &look).as_deref(), Ok(expected), "{text}");
        }
        assert_eq!(expand(r"`$x c:\a", '`', &look).as_deref(), Ok(r"$x c:\a"));
    }

    #[test]
    fn cutting_a_long_value_takes_no_time() {
        let long = |_: &str| Some("a".repeat(MAX_CUT));
        let pattern = "*a".repeat(MAX_PATTERN / 2 - 1);
        let begun = std::time::Instant::now();
        for text in ["${v#P*b}", "${v##P*b}", "${v%b*P}", "${v/P*b/x}", "${v//P*b/x}"] {
            let text = text.replace('P', &pattern[..MAX_PATTERN - 2]);
            assert_eq!(expand(&text, '\\', &long).unwrap().len(), MAX_CUT);
        }
        assert!(begun.elapsed().as_secs() < 5, "{:?}", begun.elapsed());
    }

    #[test]
    fn what_makes_no_sense_is_told() {
        for (text, reason) in [
            ("${x", "missing '}'"),
            ("${}", "bad substitution"),
            ("${x:=1}", "unsupported modifier (:=)"),
            ("${none:?must be set}", "none: must be set"),
            ("'a", "single-quote"),
            ("\"a", "double-quote"),
        ] {
            let error = expand(text, '\\', &look).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
        assert!(expand(&"${x:-".repeat(100_000), '\\', &look).is_err());
        assert!(expand(&"${a:+".repeat(100_000), '\\', &look).is_err());
        let document = "\"$x\" 'a' \\$x \\n\n";
        assert_eq!(
            Budget::default().expand_document(document, '\\', &look).as_deref(),
            Ok("\"1\" 'a' $x \\n\n")
        );
        let cut = format!("${{path//{}/x}}", "*a".repeat(200));
        assert!(expand(&cut, '\\', &look).unwrap_err().contains("more than 256 bytes"));
        let new = format!("${{path//?/{}}}", "x".repeat(300 << 10));
        assert!(expand(&new, '\\', &look).unwrap_err().contains("longer than"));
        let long = |_: &str| Some("x".repeat(600 << 10));
        assert!(expand("$a$a", '\\', &long).unwrap_err().contains("longer than"));
    }

    #[test]
    fn the_words_of_an_instruction_share_one_budget() {
        let lookup = |_: &str| Some("x".repeat(500_000));
        for line in ["ENV", "LABEL", "VOLUME", "EXPOSE", "COPY"] {
            for word in [" a=$big", " a=${big:+x}"] {
                let file = format!("FROM a\n{line}{}", word.repeat(20));
                let file = crate::Dockerfile::parse(&file).unwrap();
                let instruction = file.stages[0].steps[0].instruction.clone();
                let error = instruction.expand('\\', &lookup).map(drop).unwrap_err();
                assert!(error.contains("variables exceed"), "{line}{word}: {error}");
            }
        }
        let file = crate::Dockerfile::parse("FROM $big").unwrap();
        assert!(file.plan(None, &lookup).is_err());
    }
}
