//! Programs compare values and not texts of messages, as an improved message must not change what a program does.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

/// Calls that return the text of an error or of a state.
const TEXT_ACCESSORS: [&[&str]; 3] =
    [&["message", "(", ")"], &["message"], &["to_string", "(", ")"]];
/// Calls that compare texts.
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
        message: "decide by a value, such as a code or a reason, in place of a message's words"
            .into(),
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
