//! Modules must have a doc comment and a descriptive name.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

/// Module names that are too generic.
const GENERIC_NAMES: &[&str] = &["utils", "util", "common", "helpers", "helper", "misc", "shared"];

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |line, rule, message| {
        violations.push(Violation { path: source.path.clone(), line, rule, message });
    };
    // The purpose of `foo/tests.rs` is evident from its path.
    if !source.outline.has_module_doc && !source.path.ends_with("/tests.rs") {
        report(
            1,
            "module-doc",
            "missing //! comment with the module's purpose and guarantees".into(),
        );
    }
    for module in &source.outline.modules {
        if GENERIC_NAMES.contains(&module.name.as_str()) {
            let message =
                format!("module name {} is too generic: use a specific noun", module.name);
            report(module.line, "names", message);
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{source, source_at};
    use super::*;

    fn rules(source: &Source) -> Vec<&'static str> {
        check(source).iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn reports_missing_module_doc() {
        assert_eq!(rules(&source("use std::fmt;")), ["module-doc"]);
        assert!(rules(&source_at("crates/a/src/b/tests.rs", "use super::*;")).is_empty());
        assert!(rules(&source("//! What it is.\nuse std::fmt;")).is_empty());
    }

    #[test]
    fn reports_generic_names() {
        assert_eq!(rules(&source("//! A.\nmod utils;\nmod units;")), ["names"]);
    }
}
