//! Conversion between JSON and template values.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::Value;
use serde_json::{Map, Value as Json};

/// Row field that contains the labels as a map. Templates access them with `.Label "k"`.
pub const LABELS_FIELD: &str = "_Labels";

/// 2^53, above which an `f64` cannot represent every integer.
const MAX_EXACT_INTEGER: f64 = 9_007_199_254_740_992.0;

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
        Json::String(text) => Value::String(text.as_str().into()),
        Json::Array(items) => Value::List(items.iter().map(from_json).collect()),
        Json::Object(fields) => {
            map_value(fields.iter().map(|(name, value)| (name.as_str(), from_json(value))))
        }
    }
}

/// Converts a listing row, omitting table-only fields.
pub fn from_row(row: &Json) -> Value {
    let Json::Object(fields) = row else { return from_json(row) };
    map_value(fields.iter().filter_map(|(name, value)| match name.as_str() {
        LABELS_FIELD => Some(("Label", label_function(value))),
        name if name.starts_with('_') => None,
        // A null cell is an empty string.
        name if value.is_null() => Some((name, Value::String("".into()))),
        name => Some((name, from_json(value))),
    }))
}

fn map_value<'n>(fields: impl Iterator<Item = (&'n str, Value)>) -> Value {
    let fields = fields.map(|(name, value)| (Arc::from(name), value));
    Value::Map(Arc::new(fields.collect::<BTreeMap<Arc<str>, Value>>()))
}

/// Returns a function that looks up a label, yielding an empty string if it is missing.
fn label_function(labels: &Json) -> Value {
    let labels = from_json(labels);
    Value::Function(Arc::new(move |args| {
        let value = args.first().and_then(Value::as_str).and_then(|name| labels.field(name));
        Ok(value.cloned().unwrap_or_else(|| Value::String("".into())))
    }))
}

/// Replaces floats with strings formatted like Go, which uses an exponent for very small and very large values.
pub fn with_go_numbers(value: &Value) -> Value {
    match value {
        Value::Float(number) => Value::String(format_go_float(*number).into()),
        Value::List(items) => Value::List(items.iter().map(with_go_numbers).collect()),
        Value::Map(fields) => {
            let fields = fields.iter().map(|(name, value)| (name.clone(), with_go_numbers(value)));
            Value::Map(Arc::new(fields.collect()))
        }
        other => other.clone(),
    }
}

fn format_go_float(number: f64) -> String {
    let scientific = format!("{number:e}");
    let parts = scientific.split_once('e').and_then(|(digits, exponent)| {
        Some((digits, exponent.parse::<i32>().ok().filter(|e| !(-4..6).contains(e))?))
    });
    match parts {
        Some((digits, exponent)) => {
            let sign = if exponent < 0 { '-' } else { '+' };
            format!("{digits}e{sign}{:02}", exponent.abs())
        }
        None => number.to_string(),
    }
}

/// Converts a template value to JSON, omitting functions.
pub fn to_json(value: &Value) -> Json {
    match value {
        Value::Nil | Value::Function(_) => Json::Null,
        Value::Bool(flag) => Json::from(*flag),
        Value::Int(number) => Json::from(*number),
        Value::Uint(number) => Json::from(*number),
        // Go prints integral floats without a decimal point. The conversion is exact in this range.
        Value::Float(number) if number.fract() == 0.0 && number.abs() < MAX_EXACT_INTEGER => {
            Json::from(*number as i64)
        }
        Value::Float(number) => Json::from(*number),
        Value::String(text) => Json::from(text.as_ref()),
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::Map(fields) => {
            let fields = fields.iter().filter(|(_, value)| !value.is_function());
            Json::Object(
                fields
                    .map(|(name, value)| (name.to_string(), to_json(value)))
                    .collect::<Map<_, _>>(),
            )
        }
    }
}
