//! Field-by-field parser for JSON request bodies, compatible with Docker's decoding: keys are case-insensitive, null is
//! equivalent to absent, and unknown keys are ignored. Fields that Docker implements but this daemon does not are
//! rejected explicitly.

mod decoded_size;
mod spec;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use num_traits::Bounded;
use serde_json::Value;
use swarm_budget::Reservation;
use tokio::time::timeout;

use crate::error::{Error, Result};

/// A JSON object. Reading a field removes it.
#[derive(Debug, Default)]
pub struct Fields {
    /// Location of this object in the request body, for error messages. Empty at the top level.
    json_path: String,
    // Keyed by lowercase field name.
    values: BTreeMap<String, Value>,
    /// Memory reservation that charges the parsed body to the caller. Only set on the top-level object.
    _memory: Option<Reservation>,
}

/// Timeout for reading the request body, so that slow clients cannot hold resources indefinitely.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

impl<S: Send + Sync> FromRequest<S> for Fields {
    type Rejection = Error;

    /// Parses the request body. An empty body is treated as an empty object.
    async fn from_request(request: Request, state: &S) -> Result<Self> {
        let body = timeout(BODY_TIMEOUT, Bytes::from_request(request, state))
            .await
            .map_err(|_| Error::new(StatusCode::REQUEST_TIMEOUT, "timed out reading request body"))?
            .map_err(|error| Error::new(error.status(), error.body_text()))?;
        if body.is_empty() {
            return Ok(Self::default());
        }
        let memory = swarm_budget::reserve(decoded_size::estimate(&body))
            .map_err(|error| Error::new(StatusCode::TOO_MANY_REQUESTS, error.to_string()))?;
        Ok(Self { _memory: memory, ..Self::parse(&body)? })
    }
}

impl Fields {
    /// Parses a JSON object.
    pub fn parse(json: &[u8]) -> Result<Self> {
        let value = serde_json::from_slice(json)
            .map_err(|error| Error::invalid(format!("invalid JSON: {error}")))?;
        Self::new(String::new(), value)
    }

    fn new(json_path: String, value: Value) -> Result<Self> {
        match value {
            Value::Null => Ok(Fields { json_path, ..Self::default() }),
            Value::Object(map) => {
                let values = map.into_iter().map(|(key, value)| (key.to_ascii_lowercase(), value));
                Ok(Fields { json_path, values: values.collect(), _memory: None })
            }
            other => Err(type_mismatch(&json_path, "an object", &other)),
        }
    }

    /// Removes and returns the value of `key`, or null if absent.
    pub fn take(&mut self, key: &str) -> Value {
        self.values.remove(&key.to_ascii_lowercase()).unwrap_or_default()
    }

    /// Returns the value of `key` without removing it.
    pub fn peek(&self, key: &str) -> Option<&Value> {
        self.values.get(&key.to_ascii_lowercase())
    }

    /// Returns whether `key` is present and not null.
    pub fn has(&self, key: &str) -> bool {
        self.values.get(&key.to_ascii_lowercase()).is_some_and(|value| !value.is_null())
    }

    /// Returns the full path of `key` for error messages, such as `TaskTemplate.ContainerSpec.Image`.
    pub fn field_path(&self, key: &str) -> String {
        if self.json_path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.json_path) }
    }

    /// Reads a string. Defaults to empty.
    pub fn string(&mut self, key: &str) -> Result<String> {
        match self.take(key) {
            Value::Null => Ok(String::new()),
            Value::String(text) => Ok(text),
            other => Err(type_mismatch(&self.field_path(key), "a string", &other)),
        }
    }

    /// Reads a boolean. Defaults to `false`.
    pub fn flag(&mut self, key: &str) -> Result<bool> {
        match self.take(key) {
            Value::Null => Ok(false),
            Value::Bool(flag) => Ok(flag),
            other => Err(type_mismatch(&self.field_path(key), "true or false", &other)),
        }
    }

    /// Reads an optional integer. Fails if it is out of range for `T`.
    pub fn number<T>(&mut self, key: &str) -> Result<Option<T>>
    where
        T: TryFrom<i128> + Bounded + Display,
    {
        let value = self.take(key);
        let number = match &value {
            Value::Null => return Ok(None),
            Value::Number(n) => n.as_i64().map(i128::from).or_else(|| n.as_u64().map(i128::from)),
            _ => None,
        };
        match number.and_then(|number| T::try_from(number).ok()) {
            Some(number) => Ok(Some(number)),
            None => {
                let (min, max) = (T::min_value(), T::max_value());
                let expected = format!("an integer from {min} to {max}");
                Err(match value {
                    Value::Number(number) => {
                        invalid_value(&self.field_path(key), &expected, &number)
                    }
                    value => type_mismatch(&self.field_path(key), &expected, &value),
                })
            }
        }
    }

    /// Reads a floating-point number. Defaults to 0.
    pub fn float(&mut self, key: &str) -> Result<f64> {
        match self.take(key) {
            Value::Null => Ok(0.0),
            Value::Number(number) => Ok(number.as_f64().unwrap_or_default()),
            other => Err(type_mismatch(&self.field_path(key), "a number", &other)),
        }
    }

    /// Reads an optional non-negative duration in nanoseconds.
    pub fn duration(&mut self, key: &str) -> Result<Option<Duration>> {
        Ok(self.number(key)?.map(Duration::from_nanos))
    }

    /// Reads a string and maps it to one of `choices`, ignoring case. Defaults to the first choice.
    pub fn one_of<T: Copy>(&mut self, key: &str, choices: &[(&str, T)]) -> Result<T> {
        let text = self.string(key)?;
        let is_match = |(name, _): &&(&str, T)| text.eq_ignore_ascii_case(name);
        let choice =
            choices.iter().find(is_match).or_else(|| choices.first().filter(|_| text.is_empty()));
        choice.map(|(_, value)| *value).ok_or_else(|| {
            let choices: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            Error::invalid(format!(
                "invalid {} \"{text}\": expected {}",
                self.field_path(key),
                choices.join(" or ")
            ))
        })
    }

    /// Reads an optional object.
    pub fn optional_object(&mut self, key: &str) -> Result<Option<Fields>> {
        if self.has(key) { self.object(key).map(Some) } else { Ok(None) }
    }

    /// Reads an object. Defaults to empty.
    pub fn object(&mut self, key: &str) -> Result<Fields> {
        Fields::new(self.field_path(key), self.take(key))
    }

    /// Reads an array of objects.
    pub fn objects(&mut self, key: &str) -> Result<Vec<Fields>> {
        let path = self.field_path(key);
        let items = into_array(&path, self.take(key))?.into_iter().enumerate();
        items.map(|(index, item)| Fields::new(format!("{path}[{index}]"), item)).collect()
    }

    /// Reads a map in which each value is an object or an array of objects.
    pub fn named_objects(&mut self, key: &str) -> Result<Vec<(String, Vec<Fields>)>> {
        let path = self.field_path(key);
        let map = match self.take(key) {
            Value::Null => return Ok(Vec::new()),
            Value::Object(map) => map,
            other => return Err(type_mismatch(&path, "a map of objects", &other)),
        };
        let entry = |(name, value): (String, Value)| {
            let path = format!("{path}.{name}");
            let values = match value {
                Value::Null => Vec::new(),
                Value::Array(items) => items,
                value => vec![value],
            };
            let objects = values.into_iter().map(|value| Fields::new(path.clone(), value));
            Ok((name, objects.collect::<Result<_>>()?))
        };
        map.into_iter().map(entry).collect()
    }

    /// Reads an array of strings. A single string is treated as a one-element array, as in Docker's `Cmd`.
    pub fn strings(&mut self, key: &str) -> Result<Vec<String>> {
        into_strings(&self.field_path(key), self.take(key))
    }

    /// Reads an array of string arrays.
    pub fn string_lists(&mut self, key: &str) -> Result<Vec<Vec<String>>> {
        let path = self.field_path(key);
        into_array(&path, self.take(key))?
            .into_iter()
            .map(|item| into_strings(&path, item))
            .collect()
    }

    /// Reads a string map, such as labels.
    pub fn string_map(&mut self, key: &str) -> Result<BTreeMap<String, String>> {
        let path = self.field_path(key);
        let entry = |(key, value)| match value {
            Value::String(text) => Ok((key, text)),
            Value::Null => Ok((key, String::new())),
            other => Err(type_mismatch(&path, "a map of strings", &other)),
        };
        match self.take(key) {
            Value::Null => Ok(BTreeMap::new()),
            Value::Object(map) => map.into_iter().map(entry).collect(),
            other => Err(type_mismatch(&path, "a map of strings", &other)),
        }
    }

    /// Returns an unsupported error if `key` is set to a non-empty value.
    pub fn reject_if_set(&mut self, key: &str) -> Result<()> {
        let is_empty = match self.take(key) {
            Value::Null | Value::Bool(false) => true,
            Value::Number(number) => number.as_f64() == Some(0.0),
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
            Value::Bool(true) => false,
        };
        if is_empty { Ok(()) } else { Err(Error::unsupported(&self.field_path(key))) }
    }
}

/// Returns the elements of an array. Null is treated as empty, and a string as a single element.
fn into_array(path: &str, value: Value) -> Result<Vec<Value>> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Array(items) => Ok(items),
        text @ Value::String(_) => Ok(vec![text]),
        other => Err(type_mismatch(path, "a list", &other)),
    }
}

fn into_strings(path: &str, value: Value) -> Result<Vec<String>> {
    let text = |item| match item {
        Value::String(text) => Ok(text),
        other => Err(type_mismatch(path, "a list of strings", &other)),
    };
    into_array(path, value)?.into_iter().map(text).collect()
}

fn type_mismatch(path: &str, expected: &str, value: &Value) -> Error {
    let actual = match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    };
    let path = if path.is_empty() { "the request body" } else { path };
    invalid_value(path, expected, &actual)
}

fn invalid_value(path: &str, expected: &str, actual: &dyn Display) -> Error {
    Error::invalid(format!("invalid JSON: {path} must be {expected}, not {actual}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(value: Value) -> Fields {
        Fields::new(String::new(), value).unwrap()
    }

    #[test]
    fn keys_are_case_insensitive_and_null_is_absent() {
        let mut spec = fields(json!({"name": "web", "LABELS": {"a": "b"}, "Mode": null}));
        assert_eq!(spec.string("Name").unwrap(), "web");
        assert_eq!(spec.string_map("Labels").unwrap()["a"], "b");
        assert!(!spec.has("Mode") && spec.object("Mode").unwrap().string("x").unwrap().is_empty());
    }

    #[test]
    fn type_errors_include_field_path() {
        let mut spec = fields(json!({"A": {"B": [{"C": 1}]}}));
        let mut inner = spec.object("A").unwrap().objects("B").unwrap().remove(0);
        let message = inner.string("C").unwrap_err().message;
        assert_eq!(message, "invalid JSON: A.B[0].C must be a string, not a number");
        for (value, actual) in [(json!(300), "300"), (json!(1.5), "1.5"), (json!("1"), "a string")]
        {
            let message = fields(json!({"N": value})).number::<u8>("N").unwrap_err().message;
            let expected = "invalid JSON: N must be an integer from 0 to 255, not ";
            assert_eq!(message.strip_prefix(expected), Some(actual), "{message}");
        }
    }

    #[test]
    fn one_of_validates_and_defaults_to_first_choice() {
        let choices = [("vip", 1), ("dnsrr", 2)];
        let mut spec = fields(json!({"Mode": "DNSRR", "Other": "x"}));
        assert_eq!(
            (spec.one_of("Mode", &choices).unwrap(), spec.one_of("None", &choices).unwrap()),
            (2, 1)
        );
        let message = spec.one_of("Other", &choices).unwrap_err().message;
        assert_eq!(message, "invalid Other \"x\": expected vip or dnsrr");
        assert!(fields(json!({"Delay": -1})).duration("Delay").is_err());
    }

    #[test]
    fn rejects_unsupported_field_when_set() {
        let mut spec = fields(json!({"Runtime": "plugin", "Isolation": ""}));
        assert!(spec.reject_if_set("Isolation").is_ok());
        assert!(spec.reject_if_set("Runtime").unwrap_err().message.starts_with("Runtime is not"));
    }
}
