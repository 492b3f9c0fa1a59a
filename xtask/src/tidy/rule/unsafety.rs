//! Unsafe code is allowed in three packages, with a comment that says why it is sound.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

/// The packages with unsafe code: two call the kernel where no safe binding exists, and one replaces the kernel in tests.
const ALLOWED: [&str; 3] = ["crates/engine/", "crates/overlay-net/", "tests/sim/"];
/// How many lines the comment may be above the unsafe block, as the statement may begin before that.
const MAX_COMMENT_DISTANCE: usize = 8;

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |line, message: &str| {
        let (path, message) = (source.path.clone(), message.to_owned());
        violations.push(Violation { path, line, rule: "unsafe", message });
    };
    let allowed = ALLOWED.iter().any(|dir| source.path.starts_with(dir));
    if is_crate_root(&source.path) && !allowed && !source.outline.forbids_unsafe {
        report(1, "the root of a crate needs #![forbid(unsafe_code)]");
    }
    for &line in &source.outline.unsafe_blocks {
        if !has_safety_comment(source, line) {
            report(line, "say above the unsafe block why it is sound: // SAFETY: …");
        }
    }
    violations
}

/// A file in which a crate begins.
fn is_crate_root(path: &str) -> bool {
    path.ends_with("/src/lib.rs") || path.ends_with("/src/main.rs") || path.contains("/src/bin/")
}

/// A comment above the statement, or in its line.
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
