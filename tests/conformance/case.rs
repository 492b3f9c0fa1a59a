//! Conformance case format and result comparison. Performs no I/O.

use serde::Deserialize;
use serde_json::{Map, Value, json};

/// One line of a case file.
#[derive(Debug, Deserialize)]
pub struct Case {
    /// Case ID.
    pub id: String,
    /// Operation to perform.
    pub op: String,
    /// Input to the operation.
    pub input: Value,
    /// Expected result.
    pub expect: Value,
}

/// Result of evaluating a case.
#[derive(Debug)]
pub enum CaseResult {
    /// The operation, or this form of it, is not supported.
    Unsupported,
    /// The result: a bare value, or an object with `ok` and additional keys.
    Value(Value),
    /// The input was rejected. Contains `message` and any operation-specific keys.
    Rejected(Map<String, Value>),
}

impl CaseResult {
    /// Creates a rejection with the given error message.
    pub fn rejected(error: impl std::fmt::Display) -> Self {
        Self::Rejected(Map::from_iter([("message".into(), json!(error.to_string()))]))
    }

    /// Adds a key to a rejection.
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        if let Self::Rejected(keys) = &mut self {
            keys.insert(key.into(), value.into());
        }
        self
    }

    /// Converts a parser result, using `to_json` to serialize a successful value.
    pub fn from_parse_result<T, E: std::fmt::Display>(
        result: Result<T, E>,
        to_json: impl FnOnce(T) -> Value,
    ) -> Self {
        match result {
            Ok(value) => Self::Value(with_ok(to_json(value))),
            Err(error) => Self::rejected(error),
        }
    }
}

/// Adds `"ok": true` to `keys`.
fn with_ok(mut keys: Value) -> Value {
    if let Value::Object(keys) = &mut keys {
        keys.insert("ok".into(), json!(true));
    }
    keys
}

impl Case {
    /// Returns the string field `key` of the input.
    pub fn input_field(&self, key: &str) -> Option<&str> {
        self.input.get(key)?.as_str()
    }

    /// Returns the input as a string, or an empty string if it has another type.
    pub fn input_text(&self) -> &str {
        self.input.as_str().unwrap_or_default()
    }

    /// Compares `result` with the expectation. Returns `None` if the case is skipped, or an error
    /// with the line to print on a mismatch.
    pub fn check(&self, result: CaseResult) -> Option<Result<(), String>> {
        let actual = match result {
            CaseResult::Unsupported => return None,
            CaseResult::Value(value) => value,
            CaseResult::Rejected(mut keys) => {
                keys.insert("ok".into(), json!(false));
                Value::Object(keys)
            }
        };

        if matches_expected(&self.expect, &actual) {
            Some(Ok(()))
        } else {
            Some(Err(format!("{}: expected {}, got {actual}", self.id, self.expect)))
        }
    }
}

/// Returns whether `actual` contains everything in `expect`. Additional keys are ignored.
fn matches_expected(expect: &Value, actual: &Value) -> bool {
    match (expect, actual) {
        (Value::Object(expect), Value::Object(actual)) => {
            expect.iter().all(|(key, expected)| matches_key(key, expected, actual))
        }
        (Value::Array(expect), Value::Array(actual)) => {
            expect.len() == actual.len()
                && expect.iter().zip(actual).all(|(e, a)| matches_expected(e, a))
        }
        (Value::Number(expect), Value::Number(actual)) => expect.as_f64() == actual.as_f64(),
        _ => expect == actual,
    }
}

/// Checks one key of an expected object. Two keys are assertions instead of values.
fn matches_key(key: &str, expected: &Value, actual: &Map<String, Value>) -> bool {
    match key {
        "message_contains" => {
            let message = actual.get("message").and_then(Value::as_str).unwrap_or_default();
            expected.as_str().is_some_and(|part| message.contains(part))
        }
        "warnings_contain" => {
            let Some(parts) = expected.as_array() else { return false };
            parts.iter().all(|part| has_warning(actual, part))
        }
        _ => matches_expected(expected, actual.get(key).unwrap_or(&Value::Null)),
    }
}

/// Returns whether the string `part` occurs in at least one warning.
fn has_warning(actual: &Map<String, Value>, part: &Value) -> bool {
    let Some(part) = part.as_str() else { return false };
    let Some(warnings) = actual.get("warnings").and_then(Value::as_array) else { return false };
    warnings.iter().filter_map(Value::as_str).any(|text| text.contains(part))
}
