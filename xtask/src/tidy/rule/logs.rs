//! Log messages must describe an event or failure and its object: "failed to write task store"
//! instead of "write store".

use crate::tidy::source::{Source, Token};
use crate::tidy::violation::Violation;

/// The `tracing` event macros.
const MACROS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];
/// Verbs that make a message imperative if it starts with one. Verbs with an identical past tense
/// are omitted.
const IMPERATIVE_VERBS: &[&str] = &[
    "accept", "add", "apply", "ask", "attach", "bind", "build", "change", "check", "clean",
    "close", "commit", "connect", "copy", "create", "decode", "delete", "detach", "drop", "end",
    "enter", "fetch", "find", "forget", "forward", "get", "import", "join", "kill", "launch",
    "leave", "list", "listen", "load", "lock", "look", "make", "mount", "move", "open", "parse",
    "prepare", "probe", "publish", "pull", "push", "receive", "register", "release", "remove",
    "renew", "repair", "replace", "report", "reserve", "resolve", "restart", "restore", "resume",
    "run", "save", "send", "sign", "start", "stop", "store", "sync", "take", "tell", "unmount",
    "update", "validate", "verify", "wait", "watch", "write",
];

pub fn check(source: &Source) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (index, window) in source.tokens.windows(3).enumerate() {
        let [name, bang, open] = window else { continue };
        let is_log = MACROS.contains(&name.text.as_str()) && bang.text == "!" && open.text == "(";
        if !is_log {
            continue;
        }
        let Some(message) = message(&source.tokens[index + 3..]) else { continue };
        if !source.in_test(message.line) && !describes_event(&message.text) {
            violations.push(Violation {
                path: source.path.clone(),
                line: message.line,
                rule: "logs",
                message: "log message must describe an event or failure and its object".into(),
            });
        }
    }
    violations
}

/// Returns a macro's message: the last string literal that is not a field value.
fn message(tokens: &[Token]) -> Option<&Token> {
    let (mut depth, mut previous, mut message) = (1, "", None);
    for token in tokens {
        match token.text.as_str() {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            text if depth == 1 && text.starts_with('"') && previous != "=" => message = Some(token),
            _ => {}
        }
        if depth == 0 {
            break;
        }
        previous = &token.text;
    }
    message
}

fn describes_event(literal: &str) -> bool {
    let mut words = literal.trim_matches('"').split_whitespace();
    let first = words.next().unwrap_or_default();
    words.next().is_some() && !IMPERATIVE_VERBS.contains(&first)
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{lines, source};
    use super::*;

    #[test]
    fn reports_imperative_and_single_word_messages() {
        let text = "fn f() {\n warn!(%error, \"write ledger\");\n \
                    tracing::info!(node = \"n1\", \"moved\");\n \
                    debug!(state = \"open\", \"the session of {} has ended\", name(\"a\"));\n \
                    println!(\"write\");\n}\n#[test]\nfn t() { warn!(\"here\") }";
        assert_eq!(lines(&check(&source(text))), [2, 3]);
    }
}
