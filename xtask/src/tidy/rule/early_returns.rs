//! Tests must not return early, because they would be reported as passed without having tested
//! anything.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

pub fn check(source: &Source) -> Vec<Violation> {
    let report = |&line| Violation {
        path: source.path.clone(),
        line,
        rule: "early-returns",
        message: "a test must not return early: panic if a prerequisite is missing, and list an \
                  optional kernel feature in xtask/src/test/kernel.rs"
            .into(),
    };
    source.outline.test_returns.iter().map(report).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source};
    use super::*;

    #[test]
    fn reports_return_from_test() {
        let text = "#[test]\nfn t() {\n let Some(a) = b() else { return };\n}\n\
                    #[tokio::test]\nasync fn u() {\n if a { return eprintln!(); }\n}";
        assert_eq!(lines(&check(&source(text))), [3, 7]);
    }

    #[test]
    fn allows_return_from_closures_async_blocks_and_helpers() {
        let text = "fn f() { return; }\n#[test]\nfn t() {\n fn g() { return; }\n \
                    let c = || { return; };\n let a = async { return; };\n}";
        assert!(check(&source(text)).is_empty());
    }
}
