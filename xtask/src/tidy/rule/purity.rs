//! Decision logic must take the time as an argument and must not read the clock or await. This lets
//! tests run whole clusters in simulated time.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

/// Directories that contain decision logic.
const PURE_DIRS: [&str; 2] = ["crates/scheduler/src/", "crates/client/compose/src/"];
/// Types that read the clock.
const CLOCKS: [&str; 2] = ["Instant", "SystemTime"];

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    if !PURE_DIRS.iter().any(|dir| source.path.starts_with(dir)) {
        return violations;
    }
    let mut report = |line, message: String| {
        if !source.in_test(line) {
            violations.push(Violation { path: source.path.clone(), line, rule: "purity", message });
        }
    };
    for clock in CLOCKS {
        for line in source.find_tokens(&[clock, ":", ":", "now"]) {
            report(
                line,
                format!("{clock}::now is not allowed in pure code: pass the time as an argument"),
            );
        }
    }
    for line in
        source.find_tokens(&["async", "fn"]).into_iter().chain(source.find_tokens(&[".", "await"]))
    {
        report(line, "async code is not allowed in pure code".into());
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source_at};
    use super::*;

    #[test]
    fn reports_clocks_and_async_only_in_pure_code() {
        let text = "fn f() {\n Instant::now();\n}\nasync fn g() {}";
        assert_eq!(lines(&check(&source_at("crates/scheduler/src/a.rs", text))), [2, 4]);
        assert!(check(&source_at("crates/agent/src/a.rs", text)).is_empty());
    }
}
