//! Limits on the length of files, functions and lines.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

const MAX_FILE_LINES: usize = 500;
const MAX_FN_LINES: usize = 70;
/// Matches the rustfmt line width.
const MAX_CODE_WIDTH: usize = 100;
/// Applies to comments, which rustfmt does not wrap.
const MAX_COMMENT_WIDTH: usize = 130;

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |line, message| {
        violations.push(Violation { path: source.path.clone(), line, rule: "size", message });
    };
    let count = source.text.lines().count();
    if count > MAX_FILE_LINES {
        report(0, format!("file has {count} lines (maximum {MAX_FILE_LINES})"));
    }
    for function in &source.outline.functions {
        let count = function.lines.count();
        if count > MAX_FN_LINES {
            let name = &function.name;
            let message = format!("fn {name} has {count} lines (maximum {MAX_FN_LINES})");
            report(function.lines.first, message);
        }
    }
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
    fn reports_long_function_at_first_line() {
        let body = "    let a = 1;\n".repeat(69);
        assert_eq!(lines(&check(&source(&format!("\nfn f() {{\n{body}}}\n")))), [2]);
        let body = "    let a = 1;\n".repeat(68);
        assert!(check(&source(&format!("\nfn f() {{\n{body}}}\n"))).is_empty());
    }

    #[test]
    fn reports_long_file() {
        assert!(check(&source(&"\n".repeat(500))).is_empty());
        assert_eq!(lines(&check(&source(&"\n".repeat(501)))), [0]);
    }

    #[test]
    fn allows_wider_comments_than_code() {
        let text = format!("// {}\nconst A: &str = \"{}\";\n", "x".repeat(120), "ü".repeat(90));
        assert_eq!(lines(&check(&source(&text))), [2]);
    }
}
