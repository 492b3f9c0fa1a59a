//! Reduces a JSON response to its shape: the keys, the type of each value, and the format of each
//! string.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Map, Value};

/// The label with which a scenario lets replicas share a volume. It means nothing to Docker.
const ACCEPT_LABEL: &str = "swarm.accept";

/// Replaces each value with its type. The elements of an array are merged into a single shape.
pub fn shape(value: &Value) -> Value {
    match value {
        Value::Null => "null".into(),
        Value::Bool(_) => "boolean".into(),
        Value::Number(_) => "number".into(),
        Value::String(text) => string_format(text).into(),
        Value::Array(items) => {
            let merged = items.iter().map(shape).reduce(merge);
            Value::Array(merged.into_iter().collect())
        }
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(key, _)| *key != ACCEPT_LABEL);
            let fields = fields.map(|(key, value)| (normalize_key(key), shape(value)));
            Value::Object(fields.collect::<Map<_, _>>())
        }
    }
}

/// Replaces a key that is an ID with its format.
fn normalize_key(key: &str) -> String {
    match string_format(key) {
        format @ ("id" | "full id" | "digest") => format.to_owned(),
        _ => key.to_owned(),
    }
}

fn string_format(text: &str) -> &'static str {
    let is_hex = |text: &str| text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit());
    let is_id_char = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = text.as_bytes();
    let is_time = bytes.len() >= 20 && bytes[4] == b'-' && bytes[10] == b'T' && bytes[13] == b':';
    let subnet = text
        .split_once('/')
        .and_then(|(ip, length)| Some((ip.parse::<IpAddr>().ok()?, length.parse::<u8>().ok()?)));

    match text {
        "" => "empty",
        _ if text.starts_with("0001-01-01T") => "zero time",
        _ if is_time => "time",
        _ if is_hex(text) => "full id",
        _ if text.strip_prefix("sha256:").is_some_and(is_hex) => "digest",
        _ if text.len() == 25 && text.bytes().all(is_id_char) => "id",
        _ if text.parse::<IpAddr>().is_ok() => "address",
        _ if subnet.is_some() => "subnet",
        _ => "text",
    }
}

/// Returns the union of two shapes.
fn merge(a: Value, b: Value) -> Value {
    match (a, b) {
        (a, b) if a == b => a,
        (Value::Object(mut a), Value::Object(b)) => {
            for (key, value) in b {
                let merged = match a.remove(&key) {
                    Some(existing) => merge(existing, value),
                    None => value,
                };
                a.insert(key, merged);
            }
            a.into()
        }
        (Value::Array(a), Value::Array(b)) => {
            Value::Array(a.into_iter().chain(b).reduce(merge).into_iter().collect())
        }
        (Value::String(a), Value::String(b)) => {
            let all: BTreeSet<&str> = a.split('|').chain(b.split('|')).collect();
            Value::String(all.into_iter().collect::<Vec<_>>().join("|"))
        }
        // A null provides no type information.
        (Value::String(null), other) | (other, Value::String(null)) if null == "null" => other,
        (a, _) => a,
    }
}

/// Returns one line, with the key path, for each difference between `actual` and `reference`.
pub fn differences(reference: &Value, actual: &Value) -> Vec<String> {
    let mut diffs = Vec::new();
    compare("", reference, actual, &mut diffs);
    diffs
}

fn compare(path: &str, reference: &Value, actual: &Value, diffs: &mut Vec<String>) {
    match (reference, actual) {
        (Value::Object(reference), Value::Object(actual)) => {
            for (key, value) in reference {
                let path = format!("{path}.{key}");
                match actual.get(key) {
                    Some(actual_value) => compare(&path, value, actual_value, diffs),
                    None => diffs.push(format!("{path}: missing")),
                }
            }
            let extra = actual.keys().filter(|key| !reference.contains_key(*key));
            diffs.extend(extra.map(|key| format!("{path}.{key}: unexpected")));
        }
        (Value::Array(reference), Value::Array(actual)) => {
            // An empty array has no element shape to compare.
            if let (Some(reference), Some(actual)) = (reference.first(), actual.first()) {
                compare(&format!("{path}[]"), reference, actual, diffs);
            }
        }
        (Value::String(a), Value::String(b)) if is_compatible(a, b) => {}
        _ => {
            diffs.push(format!("{path}: {} instead of {}", type_name(actual), type_name(reference)))
        }
    }
}

/// Returns whether two string formats match. Plain text may be empty on either side, whereas
/// timestamps, addresses and IDs may not.
fn is_compatible(reference: &str, actual: &str) -> bool {
    let is_plain = |shape: &str| shape.split('|').all(|format| matches!(format, "text" | "empty"));
    let actual: Vec<&str> = actual.split('|').collect();
    (is_plain(reference) && actual.iter().all(|format| is_plain(format)))
        || reference.split('|').any(|format| actual.contains(&format))
}

fn type_name(shape: &Value) -> &str {
    match shape {
        Value::Array(_) => "list",
        Value::Object(_) => "object",
        other => other.as_str().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn shape_records_keys_and_formats() {
        let id = "a".repeat(25);
        let value = json!([
            {"At": "2026-12-20T16:54:31.18Z", "Ip": "10.0.0.1/24", "Labels": null, "Id": id},
            {"At": "0001-01-01T00:00:00Z", "Ip": "", "Labels": {"a": "b"}, "N": 1},
        ]);
        let expected = json!([
            {"At": "time|zero time", "Ip": "empty|subnet", "Labels": {"a": "text"}, "Id": "id",
             "N": "number"}
        ]);
        assert_eq!(shape(&value), expected);
    }

    #[test]
    fn differences_include_key_paths() {
        let reference = shape(&json!({"A": [{"B": "10.0.0.1/24", "C": ""}], "D": null, "E": "x"}));
        let actual = shape(&json!({"A": [{"B": "10.0.0.1", "F": 1}], "D": {}, "E": ""}));
        let diffs = differences(&reference, &actual);
        let expected = [
            ".A[].B: address instead of subnet",
            ".A[].C: missing",
            ".A[].F: unexpected",
            ".D: object instead of null",
        ];
        assert_eq!(diffs, expected);
        assert!(differences(&reference, &reference).is_empty());
    }
}
