//! Limits on the width of lines.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

/// Matches the rustfmt line width.
const MAX_CODE_WIDTH: usize = 100;
/// Applies to comments, which rustfmt does not wrap.
const MAX_COMMENT_WIDTH: usize = 130;

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |line, message| {
        violations.push(Violation { path: source.path.clone(), line, rule: "size", message });
    };
    for (number, line) in source.lines() {
        let is_comment = line.trim_start().starts_with("//");
        let limit = if is_comment { MAX_COMMENT_WIDTH } else { MAX_CODE_WIDTH };
        let width = line.chars().count();
        if width > limit {
            let kind = if is_comment { "comment" } else { "line" };
            report(number, format!("{kind} has {width} columns (maximum {limit})"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source};
    use super::*;

    #[test]
    fn allows_wider_comments_than_code() {
        let text = format!("// {}\nconst A: &str = \"{}\";\n", "x".repeat(120), "ü".repeat(90));
        assert_eq!(lines(&check(&source(&text))), [2]);
    }
}
