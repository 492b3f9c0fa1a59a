//! Code must not branch on message text, so that rewording a message cannot change behavior.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

/// Token sequences that yield the text of an error or status.
const TEXT_ACCESSORS: [&[&str]; 3] =
    [&["message", "(", ")"], &["message"], &["to_string", "(", ")"]];
/// Token sequences that match against a string.
const MATCHERS: [&[&str]; 4] = [
    &[".", "contains", "("],
    &[".", "starts_with", "("],
    &[".", "ends_with", "("],
    &[".", "strip_prefix", "("],
];

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    for text in TEXT_ACCESSORS {
        for matcher in MATCHERS {
            let matches = source.find_tokens(&[text, matcher].concat());
            violations.extend(matches.into_iter().filter(|line| !source.in_test(*line)));
        }
    }
    let report = |line| Violation {
        path: source.path.clone(),
        line,
        rule: "messages",
        message: "match on a value, such as a code or reason, instead of the message text".into(),
    };
    violations.into_iter().map(report).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source};
    use super::*;

    #[test]
    fn reports_message_matching_outside_tests() {
        let text = "fn f() {\n status.message().contains(REMOVED);\n error\n .to_string()\n \
                    .starts_with(\"no\");\n task.message.ends_with('x');\n name.contains('a');\n}\n\
                    #[test]\nfn t() { assert!(status.message().contains(\"gone\")) }";
        assert_eq!(lines(&check(&source(text))), [2, 6, 4]);
    }
}
