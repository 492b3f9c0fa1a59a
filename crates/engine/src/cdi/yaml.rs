//! Parses a YAML document into a JSON value. Aliases are rejected because CDI specs do not use them
//! and they allow a small file to expand enormously.

use granit_parser::{Event, Parser, ScalarStyle, ScanError};
use serde_json::{Map, Value};

/// Maximum nesting depth. A CDI spec has six levels.
const MAX_DEPTH: usize = 32;

/// The reason why a document is rejected.
#[derive(Debug, thiserror::Error)]
pub enum YamlError {
    #[error("invalid YAML: {}", .0.info())]
    Syntax(#[source] Box<ScanError>),
    #[error("aliases are not supported")]
    Alias,
    #[error("nesting exceeds the maximum depth of {MAX_DEPTH}")]
    TooDeep,
    #[error("multiple documents are not supported")]
    MultipleDocuments,
    #[error("invalid key {0}: expected a string")]
    InvalidKey(Value),
}

/// A sequence or mapping that is still being parsed.
enum Collection {
    List(Vec<Value>),
    /// The entries so far, and the key that is waiting for its value.
    Map(Map<String, Value>, Option<String>),
}

/// Parses a single YAML document. An empty document is `null`.
pub fn parse(text: &str) -> Result<Value, YamlError> {
    // The collections that are open, outermost first.
    let mut stack: Vec<Collection> = Vec::new();
    let mut root = None;

    for event in Parser::new_from_str(text) {
        let (event, _) = event.map_err(|error| YamlError::Syntax(Box::new(error)))?;
        let value = match event {
            Event::SequenceStart { .. } => {
                stack.push(Collection::List(Vec::new()));
                None
            }
            Event::MappingStart { .. } => {
                stack.push(Collection::Map(Map::new(), None));
                None
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                stack.pop().map(|collection| match collection {
                    Collection::List(items) => Value::Array(items),
                    Collection::Map(entries, _) => Value::Object(entries),
                })
            }
            Event::Scalar { value, style, .. } => {
                Some(parse_scalar(&value, matches!(style, ScalarStyle::Plain { .. })))
            }
            Event::Alias { .. } => return Err(YamlError::Alias),
            _ => None,
        };
        if stack.len() > MAX_DEPTH {
            return Err(YamlError::TooDeep);
        }

        let Some(value) = value else { continue };
        match stack.last_mut() {
            Some(parent) => parent.push(value)?,
            None if root.is_some() => return Err(YamlError::MultipleDocuments),
            None => root = Some(value),
        }
    }
    Ok(root.unwrap_or_default())
}

impl Collection {
    fn push(&mut self, value: Value) -> Result<(), YamlError> {
        match self {
            Self::List(items) => items.push(value),
            Self::Map(entries, key) => match (key.take(), value) {
                (Some(name), value) => drop(entries.insert(name, value)),
                (None, Value::String(name)) => *key = Some(name),
                (None, other) => return Err(YamlError::InvalidKey(other)),
            },
        }
        Ok(())
    }
}

/// Converts a scalar. Only plain (unquoted) scalars can have a type other than string.
fn parse_scalar(text: &str, is_plain: bool) -> Value {
    match text {
        _ if !is_plain => Value::from(text),
        "" | "~" | "null" => Value::Null,
        "true" | "false" => Value::Bool(text == "true"),
        _ => match parse_integer(text) {
            Some(number) => Value::from(number),
            None => Value::from(text),
        },
    }
}

/// Parses a decimal number, or an octal one with the prefix `0o` or `0`.
fn parse_integer(text: &str) -> Option<i64> {
    if let Some(digits) = text.strip_prefix("0o").or_else(|| text.strip_prefix('0'))
        && let Ok(number) = i64::from_str_radix(digits, 8)
    {
        return Some(number);
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parses_yaml_as_json() {
        let text = "a: [1, \"1\", 0666, x]\nb:\n  - c: true\n    d: ''\n  - ~\n";
        let expected = json!({"a": [1, "1", 438, "x"], "b": [{"c": true, "d": ""}, null]});
        assert_eq!(parse(text).unwrap(), expected);
        assert_eq!(parse("").unwrap(), Value::Null);
        for invalid in ["a: &x 1\nb: *x", "a: 1\n---\nb: 2", "a: [", "1: 2"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
        assert!(parse(&"[".repeat(100)).is_err());
    }
}
