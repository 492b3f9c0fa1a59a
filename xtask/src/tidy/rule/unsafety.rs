//! Unsafe code is restricted to a few packages and requires a `SAFETY:` comment.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

/// Packages that may use unsafe code. The engine and overlay-net make system calls that have no
/// safe binding, the allocator exports its options, and the simulator overrides `getrandom`.
const ALLOWED_DIRS: [&str; 5] = [
    "crates/engine/src/",
    "crates/engine/shim/",
    "crates/overlay-net/src/",
    "crates/support/allocator/",
    "tests/sim/",
];
/// Maximum number of lines between the comment and the unsafe block. The enclosing statement may
/// start on an earlier line.
const MAX_COMMENT_DISTANCE: usize = 8;

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |line, message: &str| {
        let (path, message) = (source.path.clone(), message.to_owned());
        violations.push(Violation { path, line, rule: "unsafe", message });
    };
    let allowed = ALLOWED_DIRS.iter().any(|dir| source.path.starts_with(dir));
    if is_crate_root(&source.path) && !allowed && !source.outline.forbids_unsafe {
        report(1, "crate root must have #![forbid(unsafe_code)]");
    }
    for &line in &source.outline.unsafe_blocks {
        if !has_safety_comment(source, line) {
            report(line, "unsafe block must have a // SAFETY: comment");
        }
    }
    violations
}

/// Returns whether the file is a crate root.
fn is_crate_root(path: &str) -> bool {
    path.ends_with("/src/lib.rs") || path.ends_with("/src/main.rs") || path.contains("/src/bin/")
}

/// Returns whether a `SAFETY:` comment precedes the statement or is on the same line.
fn has_safety_comment(source: &Source, line: usize) -> bool {
    let lines: Vec<&str> = source.text.lines().collect();
    let first = line.saturating_sub(MAX_COMMENT_DISTANCE + 1);
    let mut above = lines.get(first..line).unwrap_or_default().iter().rev().enumerate();
    above
        .by_ref()
        .take_while(|(distance, text)| {
            let text = text.trim_end();
            *distance == 0 || text.trim_start().starts_with("//") || !ends_statement(text)
        })
        .any(|(_, text)| text.contains("SAFETY:"))
}

fn ends_statement(text: &str) -> bool {
    text.is_empty() || text.ends_with(';') || text.ends_with('}')
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source_at};
    use super::*;

    #[test]
    fn reports_missing_safety_comment() {
        let text = "fn f() {\n // SAFETY: checked above, and the\n // rest too.\n let a =\n \
                    unsafe { b() };\n let c = unsafe { d() };\n}";
        assert_eq!(lines(&check(&source_at("crates/engine/src/a.rs", text))), [6]);
    }

    #[test]
    fn reports_missing_forbid_unsafe() {
        assert_eq!(lines(&check(&source_at("crates/api/src/lib.rs", "mod a;"))), [1]);
        assert!(check(&source_at("crates/engine/src/lib.rs", "mod a;")).is_empty());
        let safe = "#![forbid(unsafe_code)]\nmod a;";
        assert!(check(&source_at("crates/api/src/lib.rs", safe)).is_empty());
    }
}
