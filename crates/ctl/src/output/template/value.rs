//! Conversion from JSON to template values.

use serde_json::Value as Json;
use swarm_template::Value;

/// Row field that contains the labels as a map. Templates access them with `.Label "k"`.
pub const LABELS_FIELD: &str = "_Labels";

/// Converts a JSON value to a template value.
pub fn from_json(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(flag) => Value::Bool(*flag),
        Json::Number(number) => match (number.as_i64(), number.as_u64()) {
            (Some(integer), _) => Value::Int(integer),
            (None, Some(integer)) => Value::Uint(integer),
            _ => Value::Float(number.as_f64().unwrap_or_default()),
        },
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => Value::List(items.iter().map(from_json).collect()),
        Json::Object(fields) => {
            Value::map(fields.iter().map(|(name, value)| (name.clone(), from_json(value))))
        }
    }
}

/// Converts a listing row, omitting table-only fields.
pub fn from_row(row: &Json) -> Value {
    let Json::Object(fields) = row else { return from_json(row) };
    Value::map(fields.iter().filter_map(|(name, value)| match name.as_str() {
        name if name.starts_with('_') => None,
        // A null cell is an empty string.
        name if value.is_null() => Some((name.to_owned(), "".into())),
        name => Some((name.to_owned(), from_json(value))),
    }))
}
