//! Tests must wait for a condition with a deadline instead of sleeping for a fixed time. Sleeps in
//! polling loops and in simulated time are allowed.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

/// Tests whose fixtures also run in simulated time.
const SIMULATED_PATHS: [&str; 3] = [
    "tests/sim/src/",
    "crates/features/notifications/src/tests.rs",
    "crates/manager/controller/src/tests.rs",
];

pub fn check(source: &Source) -> Vec<Violation> {
    if SIMULATED_PATHS.iter().any(|path| source.path.starts_with(path)) {
        return Vec::new();
    }
    let fixed_sleeps = source.outline.sleeps.iter().filter(|sleep| {
        !sleep.in_loop && source.in_test(sleep.line) && !source.in_paused_test(sleep.line)
    });
    let report = |sleep: &crate::tidy::source::Sleep| Violation {
        path: source.path.clone(),
        line: sleep.line,
        rule: "sleeps",
        message: "wait for a condition with a deadline instead of sleeping".into(),
    };
    fixed_sleeps.map(report).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source};
    use super::*;

    #[test]
    fn reports_sleep_in_test() {
        let text = "fn f() { thread::sleep(d); }\n#[test]\nfn t() {\n thread::sleep(d);\n \
                    sleep(d);\n image.sleep(1);\n}";
        assert_eq!(lines(&check(&source(text))), [4, 5]);
    }

    #[test]
    fn allows_polling_and_paused_time() {
        let text = "#[test]\nfn t() {\n while !done() {\n sleep(d);\n }\n}\n\
                    #[tokio::test(start_paused = true)]\nasync fn p() { sleep(d).await }";
        assert!(check(&source(text)).is_empty());
    }
}
