//! Error messages are printed after a colon, so they must start in lowercase and have no trailing
//! period.

use crate::tidy::source::Source;
use crate::tidy::violation::Violation;

const PROPER_NOUNS: [&str; 2] = ["Docker", "Raft"];

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    for error in &source.outline.errors {
        let mut report = |message: &str| {
            violations.push(Violation {
                path: source.path.clone(),
                line: error.line,
                rule: "errors",
                message: format!("{message}: {:?}", error.text),
            });
        };
        if is_capitalized(&error.text) {
            report("error message must start with a lowercase letter");
        }
        if error.text.ends_with('.') && !error.text.ends_with("..") {
            report("error message must not end with a period");
        }
    }
    violations
}

/// Returns whether the first word is capitalized only because it starts the message. Acronyms and
/// names such as `AppArmor` are exempt.
fn is_capitalized(text: &str) -> bool {
    let word = text.split(' ').next().unwrap_or_default();
    let mut letters = word.chars();
    let starts_uppercase = letters.next().is_some_and(char::is_uppercase);
    let rest = letters.as_str();

    starts_uppercase
        && rest.starts_with(char::is_lowercase)
        && !rest.contains(char::is_uppercase)
        && !PROPER_NOUNS.contains(&word)
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source};
    use super::*;

    #[test]
    fn reports_capital_letter_and_trailing_period() {
        let text = "enum E {\n#[error(\"No such node\")]\nA,\n#[error(\"it is gone.\")]\nB,\n\
                    #[error(\"TLS failed\")]\nC,\n#[error(\"{0} is taken\")]\nD(String)\n}";
        assert_eq!(lines(&check(&source(text))), [2, 4]);
    }
}
