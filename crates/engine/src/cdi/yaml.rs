//! Parses a YAML document into a JSON value. Aliases are rejected because CDI specs do not use them and they allow a
//! small file to expand enormously.

use granit_parser::{Event, Parser, ScalarStyle};
use serde_json::{Map, Number, Value};

/// Maximum nesting depth. A CDI spec has six levels.
const MAX_DEPTH: usize = 32;

/// A sequence or mapping that is still being parsed.
enum Collection {
    List(Vec<Value>),
    /// The entries so far, and the key that is waiting for its value.
    Map(Map<String, Value>, Option<String>),
}

/// Parses a single YAML document. An empty document is `null`.
pub fn parse(text: &str) -> Result<Value, String> {
    let (mut stack, mut root): (Vec<Collection>, _) = (Vec::new(), None);
    for event in Parser::new_from_str(text) {
        let (event, _) = event.map_err(|error| format!("invalid YAML: {}", error.info()))?;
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
            Event::Alias { .. } => return Err("aliases are not supported".to_owned()),
            _ => None,
        };
        if stack.len() > MAX_DEPTH {
            return Err(format!("nesting exceeds the maximum depth of {MAX_DEPTH}"));
        }
        match (value, stack.last_mut()) {
            (None, _) => {}
            (Some(value), Some(parent)) => parent.push(value)?,
            (Some(_), None) if root.is_some() => {
                return Err("multiple documents are not supported".to_owned());
            }
            (value, None) => root = value,
        }
    }
    Ok(root.unwrap_or_default())
}

impl Collection {
    fn push(&mut self, value: Value) -> Result<(), String> {
        match self {
            Self::List(items) => items.push(value),
            Self::Map(entries, key) => match (key.take(), value) {
                (Some(name), value) => drop(entries.insert(name, value)),
                (None, Value::String(name)) => *key = Some(name),
                (None, other) => return Err(format!("invalid key {other}: expected a string")),
            },
        }
        Ok(())
    }
}

/// Converts a scalar. Only plain (unquoted) scalars can have a type other than string.
fn parse_scalar(text: &str, is_plain: bool) -> Value {
    let number = || {
        let octal = text.strip_prefix("0o").or_else(|| text.strip_prefix('0'));
        let octal = octal.and_then(|digits| i64::from_str_radix(digits, 8).ok());
        octal.or_else(|| text.parse::<i64>().ok()).map(Number::from)
    };
    match text {
        _ if !is_plain => Value::from(text),
        "" | "~" | "null" => Value::Null,
        "true" | "false" => Value::Bool(text == "true"),
        _ => number().map_or_else(|| Value::from(text), Value::Number),
    }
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
