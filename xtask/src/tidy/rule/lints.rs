//! Every lint suppression must have a reason.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

pub fn check(source: &Source) -> Vec<Violation> {
    let unexplained = source.outline.lints.iter().filter(|lint| !lint.has_reason);
    let report = |lint: &crate::tidy::source::LintAttribute| Violation {
        path: source.path.clone(),
        line: lint.lines.first,
        rule: "lints",
        message: format!(
            "suppression of {} requires reason = \"…\"",
            lint.lints.trim_end_matches(',')
        ),
    };
    unexplained.map(report).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source};
    use super::*;

    #[test]
    fn reports_suppression_without_reason() {
        let text =
            "#[allow(dead_code)]\nfn f() {}\n#[expect(dead_code, reason = \"x\")]\nfn g() {}";
        let violations = check(&source(text));
        assert_eq!(lines(&violations), [1]);
        assert_eq!(violations[0].message, "suppression of dead_code requires reason = \"…\"");
    }
}
