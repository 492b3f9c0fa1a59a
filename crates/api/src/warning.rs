//! Presents warnings to the user, with one line for each cause and one prefix on each line.
//!
//! A warning about a service has the form `service NAME: CAUSE`. It needs no `warning:` prefix, and
//! one that it has is not repeated.

use std::collections::{BTreeSet, HashMap};

const PREFIX: &str = "warning: ";
/// Maximum number of services that one line names.
const MAX_NAMES: usize = 10;

/// Returns `text` with the prefix `warning:`.
pub fn with_prefix(text: &str) -> String {
    format!("{PREFIX}{}", without_prefix(text))
}

/// Returns `text` in the form that [`merge`] recognizes as a warning about `service`.
pub fn about_service(service: &str, text: &str) -> String {
    let text = without_prefix(text);
    match split_service(text) {
        Some(_) => text.to_owned(),
        None => format!("service {service}: {text}"),
    }
}

/// Returns one line for each cause, without the prefix, in the order of the first occurrences. For
/// example, `service a: x` and `service b: x` become `x (2 services: a, b)`.
pub fn merge(warnings: &[String]) -> Vec<String> {
    let mut causes = Vec::new();
    let mut services: HashMap<&str, BTreeSet<&str>> = HashMap::new();
    for warning in warnings {
        let text = without_prefix(warning);
        let (service, cause) = match split_service(text) {
            Some((service, cause)) => (Some(service), cause),
            None => (None, text),
        };
        if !services.contains_key(cause) {
            causes.push(cause);
        }
        services.entry(cause).or_default().extend(service);
    }

    let mut lines = Vec::new();
    for cause in causes {
        let names = Vec::from_iter(services.remove(cause).unwrap_or_default());
        lines.push(match names.as_slice() {
            [] => cause.to_owned(),
            [name] => format!("service {name}: {cause}"),
            _ => format!("{cause} ({})", count_services(&names)),
        });
    }
    lines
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

fn without_prefix(text: &str) -> &str {
    text.strip_prefix(PREFIX).unwrap_or(text)
}

/// Splits `service NAME: CAUSE` into the name and the cause.
fn split_service(text: &str) -> Option<(&str, &str)> {
    let (name, cause) = text.strip_prefix("service ")?.split_once(": ")?;
    (!name.contains(' ')).then_some((name, cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_has_the_prefix_once() {
        assert_eq!(with_prefix("x"), "warning: x");
        assert_eq!(with_prefix("warning: x"), "warning: x");
    }

    #[test]
    fn merges_the_warnings_that_have_one_cause() {
        let warnings = [
            "service b: no node: pending",
            "warning: service c runs late: see above",
            "warning: service a: no node: pending",
            "service c runs late: see above",
            "service a: other",
        ];
        assert_eq!(
            merge(&warnings.map(String::from)),
            [
                "no node: pending (2 services: a, b)",
                "service c runs late: see above",
                "service a: other"
            ]
        );
    }

    #[test]
    fn warning_names_only_the_first_services() {
        assert_eq!(
            count_services(&["a"; 12]),
            "12 services: a, a, a, a, a, a, a, a, a, a and 2 more"
        );
    }
}
