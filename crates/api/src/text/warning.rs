//! Warnings about a change that was accepted.
//!
//! Code that finds, compares or groups warnings uses [`Warning`]. [`lines`] turns warnings into text
//! as the last step. Responses carry these lines, and their receivers only display them.

use std::collections::{BTreeSet, HashMap};

/// Maximum number of services that one line names.
const MAX_NAMES: usize = 10;

/// The kind of a warning, declared as a constant next to the code that detects the condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Code(pub &'static str);

/// A condition that is valid, but probably unintended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    pub code: Code,
    /// Name of the affected service.
    pub service: Option<String>,
    /// The subject among conditions with the same code and service, such as a volume's name.
    pub object: Option<String>,
    /// The cause, for display. It starts neither with `warning:` nor with the service's name.
    pub text: String,
}

impl Warning {
    pub fn new(code: Code, text: impl Into<String>) -> Self {
        Self { code, service: None, object: None, text: text.into() }
    }

    /// Sets [`Self::service`].
    pub fn of_service(self, name: &str) -> Self {
        Self { service: Some(name.to_owned()), ..self }
    }

    /// Sets [`Self::object`].
    pub fn about(self, object: impl Into<String>) -> Self {
        Self { object: Some(object.into()), ..self }
    }

    /// Returns whether both warnings report one condition, even if its description has changed.
    pub fn is_same_condition(&self, other: &Self) -> bool {
        self.code == other.code && self.service == other.service && self.object == other.object
    }
}

/// Returns one line for each cause, in the order of the first occurrences. A cause `x` becomes
/// `service a: x` for one service, and `x (2 services: a, b)` for several.
pub fn lines(warnings: &[Warning]) -> Vec<String> {
    let mut causes: Vec<(&Warning, BTreeSet<&str>)> = Vec::new();
    let mut indexes = HashMap::new();
    for warning in warnings {
        let index = *indexes.entry((warning.code.0, &warning.text)).or_insert(causes.len());
        if index == causes.len() {
            causes.push((warning, BTreeSet::new()));
        }
        causes[index].1.extend(warning.service.as_deref());
    }

    let mut lines = Vec::new();
    for (Warning { text, .. }, services) in causes {
        lines.push(match Vec::from_iter(services).as_slice() {
            [] => text.clone(),
            [name] => format!("service {name}: {text}"),
            names => format!("{text} ({})", count_services(names)),
        });
    }
    lines
}

/// Returns a line with the prefix `warning:`.
pub fn with_prefix(line: &str) -> String {
    format!("warning: {line}")
}

/// Counts and names services, as in `3 services: api, db, web`.
pub fn count_services(names: &[&str]) -> String {
    let count = names.len();
    let noun = if count == 1 { "service" } else { "services" };
    let listed = names[..count.min(MAX_NAMES)].join(", ");
    match count.saturating_sub(MAX_NAMES) {
        0 => format!("{count} {noun}: {listed}"),
        others => format!("{count} {noun}: {listed} and {others} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PENDING: Code = Code("pending");
    const LATE: Code = Code("late");

    #[test]
    fn merges_the_warnings_that_have_one_cause() {
        let warnings = [
            Warning::new(PENDING, "no node: pending").of_service("b"),
            Warning::new(LATE, "the stack runs late"),
            Warning::new(PENDING, "no node: pending").of_service("a"),
            Warning::new(LATE, "the stack runs late"),
            Warning::new(LATE, "other").of_service("a"),
        ];
        assert_eq!(
            lines(&warnings),
            ["no node: pending (2 services: a, b)", "the stack runs late", "service a: other"]
        );
    }

    #[test]
    fn text_that_looks_like_a_subject_does_not_replace_the_service() {
        let warning = Warning::new(LATE, "service db: is missing").of_service("web");
        assert_eq!(lines(&[warning]), ["service web: service db: is missing"]);
    }

    #[test]
    fn condition_does_not_depend_on_its_text() {
        let warning = |text, object| Warning::new(LATE, text).of_service("web").about(object);
        assert!(warning("by 1s", "a").is_same_condition(&warning("by 2s", "a")));
        assert!(!warning("by 1s", "a").is_same_condition(&warning("by 1s", "b")));
    }

    #[test]
    fn warning_names_only_the_first_services() {
        assert_eq!(
            count_services(&["a"; 12]),
            "12 services: a, a, a, a, a, a, a, a, a, a and 2 more"
        );
    }
}
