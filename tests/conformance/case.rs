//! A conformance case, and how an answer is compared with what it expects. Pure.

use serde::Deserialize;
use serde_json::{Map, Value, json};

/// One line of a file of cases.
#[derive(Debug, Deserialize)]
pub struct Case {
    /// Its name.
    pub id: String,
    /// What is done with the input.
    pub op: String,
    /// What it is done with.
    pub input: Value,
    /// What comes of it.
    pub expect: Value,
}

/// What we make of a case.
#[derive(Debug)]
pub enum CaseResult {
    /// This operation, or this form of it, is not built.
    Unsupported,
    /// The result: a bare value, or the keys that stand beside `ok`.
    Value(Value),
    /// The input is refused; `message` in words, other keys as the operation has them.
    Rejected(Map<String, Value>),
}

impl CaseResult {
    /// A refusal in words.
    pub fn rejected(error: impl std::fmt::Display) -> Self {
        Self::Rejected(Map::from_iter([("message".into(), json!(error.to_string()))]))
    }

    /// The same with another key.
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        if let Self::Rejected(keys) = &mut self {
            keys.insert(key.into(), value.into());
        }
        self
    }

    /// What a parser gave, as `show` tells it.
    pub fn parsed<T, E: std::fmt::Display>(
        result: Result<T, E>,
        to_json: impl FnOnce(T) -> Value,
    ) -> Self {
        match result {
            Ok(value) => Self::Value(accepted(to_json(value))),
            Err(error) => Self::rejected(error),
        }
    }
}

/// `keys` beside `"ok": true`.
fn accepted(mut keys: Value) -> Value {
    if let Value::Object(keys) = &mut keys {
        keys.insert("ok".into(), json!(true));
    }
    keys
}

impl Case {
    /// A member of the input that is a text.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.input.get(key)?.as_str()
    }

    /// The input, if it is a text.
    pub fn input_text(&self) -> &str {
        self.input.as_str().unwrap_or_default()
    }

    /// `None` if it is skipped; an error is the line to print.
    pub fn check(&self, result: CaseResult) -> Option<Result<(), String>> {
        let actual = match result {
            CaseResult::Unsupported => return None,
            CaseResult::Value(value) => value,
            CaseResult::Rejected(mut keys) => {
                keys.insert("ok".into(), json!(false));
                Value::Object(keys)
            }
        };
        Some(match matches_expected(&self.expect, &actual) {
            true => Ok(()),
            false => Err(format!("{}: expected {}, got {actual}", self.id, self.expect)),
        })
    }
}

/// Whether all that is expected is there. What the expectation does not name is not compared.
fn matches_expected(expect: &Value, actual: &Value) -> bool {
    match (expect, actual) {
        (Value::Object(expect), Value::Object(actual)) => expect.iter().all(|(key, expected)| {
            if key == "message_contains" {
                let message = actual.get("message").and_then(Value::as_str).unwrap_or_default();
                return expected.as_str().is_some_and(|part| message.contains(part));
            }
            // Each of these texts stands in one of the warnings.
            if key == "warnings_contain" {
                let warnings = actual.get("warnings").and_then(Value::as_array);
                let has_warning = |part: &str| {
                    let mut texts = warnings.into_iter().flatten().filter_map(Value::as_str);
                    texts.any(|text| text.contains(part))
                };
                return expected
                    .as_array()
                    .is_some_and(|w| w.iter().all(|w| w.as_str().is_some_and(has_warning)));
            }
            matches_expected(expected, actual.get(key).unwrap_or(&Value::Null))
        }),
        (Value::Array(expect), Value::Array(actual)) => {
            expect.len() == actual.len()
                && expect.iter().zip(actual).all(|(e, g)| matches_expected(e, g))
        }
        (Value::Number(expect), Value::Number(actual)) => expect.as_f64() == actual.as_f64(),
        _ => expect == actual,
    }
}
