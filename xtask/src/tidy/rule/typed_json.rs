//! Clients must use the types of `docker-types` instead of building or indexing untyped JSON, where
//! a misspelled key silently yields null.

use crate::tidy::source::{Source, Token};
use crate::tidy::violation::Violation;

/// Directories to which the rule applies.
const CLIENT_DIRS: [&str; 4] =
    ["crates/client/src/", "crates/ctl/src/", "crates/ctl/tui/src/", "crates/web-ui/src/"];
/// Keywords that can precede an array literal or slice pattern.
const KEYWORDS: [&str; 8] = ["break", "else", "if", "in", "let", "match", "mut", "return"];

pub fn check(source: &Source) -> Vec<Violation> {
    if !CLIENT_DIRS.iter().any(|dir| source.path.starts_with(dir)) {
        return Vec::new();
    }
    let indexing = source.tokens.windows(4).filter(|window| is_string_index(window));
    let indexing = indexing.map(|window| (window[1].line, "indexing with a string literal"));
    let macros = source.find_tokens(&["json", "!"]).into_iter().map(|line| (line, "json!"));
    let report = |(line, construct)| Violation {
        path: source.path.clone(),
        line,
        rule: "typed-json",
        message: format!("use a typed struct instead of {construct}"),
    };
    indexing.chain(macros).filter(|(line, _)| !source.in_test(*line)).map(report).collect()
}

/// Returns whether the tokens are the end of an expression, followed by `["…"]`.
fn is_string_index(tokens: &[Token]) -> bool {
    let [operand, open, key, close] = tokens else { return false };
    let ends_expression =
        operand.text.ends_with(|c: char| c.is_alphanumeric() || "_)]?".contains(c))
            && !KEYWORDS.contains(&operand.text.as_str());
    ends_expression && open.text == "[" && key.text.starts_with('"') && close.text == "]"
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source, source_at};
    use super::*;

    #[test]
    fn reports_indexing_and_json_macro_in_clients() {
        let text = "fn f() {\n a[\"Id\"];\n g()?[\"Id\"];\n a[0][\"Id\"];\n json!({});\n}\n\
                    #[test]\nfn t() { json!({})[\"Id\"]; }";
        assert_eq!(lines(&check(&source_at("crates/ctl/src/a.rs", text))), [2, 3, 4, 5]);
        assert!(check(&source(text)).is_empty());
    }

    #[test]
    fn allows_array_literals() {
        let text = "fn f() { g(&[\"a\"], [\"a\"], vec![\"a\"]); for a in [\"a\"] {} a[key]; }";
        assert!(check(&source_at("crates/ctl/src/a.rs", text)).is_empty());
    }
}
