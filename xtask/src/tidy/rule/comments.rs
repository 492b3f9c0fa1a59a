//! Doc comments must be self-contained: longer than one word, and not a continuation of the previous comment.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

/// Attributes that mark a doc comment as CLI help, where a single word is acceptable.
const HELP_ATTRIBUTES: [&str; 2] = ["#[arg", "#[command"];

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |line, message: &str| {
        let (path, message) = (source.path.clone(), message.to_owned());
        violations.push(Violation { path, line, rule: "comments", message });
    };
    let lines: Vec<&str> = source.text.lines().map(str::trim).collect();
    let mut previous = "";
    for (index, line) in lines.iter().enumerate() {
        let is_first_line = !previous.starts_with("///");
        previous = line;
        let Some(text) = line.strip_prefix("///").filter(|_| is_first_line) else { continue };
        let next = lines.get(index + 1).copied().unwrap_or_default();
        if text.trim().starts_with(char::is_lowercase) {
            report(index + 1, "doc comment must start a new sentence with a capital letter");
        } else if is_one_word(text) && !next.starts_with("///") && !is_help(next) {
            report(index + 1, "one-word doc comment: remove it or add information");
        }
    }
    violations
}

/// Returns whether the text is a single word. An example in backticks is exempt.
fn is_one_word(text: &str) -> bool {
    text.split_whitespace().count() < 2 && !text.trim().starts_with('`')
}

fn is_help(next: &str) -> bool {
    HELP_ATTRIBUTES.iter().any(|attribute| next.starts_with(attribute))
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source};
    use super::*;

    #[test]
    fn reports_continued_comment() {
        let text = "/// Shortest pause,\nconst A: u8 = 1;\n/// and the longest.\nconst B: u8 = 2;";
        assert_eq!(lines(&check(&source(text))), [3]);
    }

    #[test]
    fn reports_one_word_comment() {
        let fields = [
            "/// Why.\n a: u8",
            "/// `NAME=value`\n b: u8",
            "/// Longer\n /// than that.\n c: u8",
            "/// Node\n #[arg(long)]\n d: u8",
        ];
        let text = format!("struct A {{\n{}\n}}", fields.join(",\n"));
        assert_eq!(lines(&check(&source(&text))), [2]);
    }
}
