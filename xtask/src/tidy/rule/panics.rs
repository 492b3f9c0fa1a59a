//! Panics are allowed only in tests, or with a documented invariant.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

/// Methods that can panic, and the lint that must be suppressed to use each.
const METHODS: [(&str, &str); 2] =
    [("unwrap", "clippy::unwrap_used"), ("expect", "clippy::expect_used")];
/// Macros that are forbidden everywhere, also in tests.
const FORBIDDEN_MACROS: [&str; 3] = ["todo", "unimplemented", "dbg"];

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |line, message| {
        violations.push(Violation { path: source.path.clone(), line, rule: "panics", message });
    };
    for (method, lint) in METHODS {
        for line in source.find_tokens(&[".", method, "("]) {
            if !source.in_test(line) && !source.suppresses(lint, line) {
                let message = format!(
                    "return an error instead of calling {method}(), or document the invariant \
                     with #[expect({lint}, reason = \"…\")]"
                );
                report(line, message);
            }
        }
    }
    for line in source.find_tokens(&["panic", "!", "("]) {
        if !source.in_test(line) && !source.suppresses("clippy::panic", line) {
            report(line, "return an error instead of calling panic!".into());
        }
    }
    for name in FORBIDDEN_MACROS {
        for line in source.find_tokens(&[name, "!", "("]) {
            report(line, format!("{name}! is not allowed"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source};
    use super::*;

    #[test]
    fn reports_panics_outside_tests() {
        let text = "fn f() {\n a.unwrap();\n b.expect(\"c\");\n a.unwrap_or(1); panic!();\n}\n\
                    #[cfg(test)]\nmod tests {\n fn t() { a.unwrap() }\n}";
        assert_eq!(lines(&check(&source(text))), [2, 3, 4]);
    }

    #[test]
    fn allows_unwrap_with_documented_invariant() {
        let text = "#[expect(clippy::unwrap_used, reason = \"checked above\")]\n\
                    fn f() { a.unwrap() }\n#[allow(clippy::unwrap_used)]\nfn g() { a.unwrap() }";
        assert_eq!(lines(&check(&source(text))), [4]);
    }

    #[test]
    fn reports_placeholders_in_tests() {
        let text = "#[cfg(test)]\nmod tests {\n fn t() { todo!() }\n}";
        assert_eq!(lines(&check(&source(text))), [3]);
    }
}
