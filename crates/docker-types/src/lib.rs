//! JSON types of the Docker Engine API, shared by the server and its clients, and conversions of cluster objects to them.
//!
//! Serialization follows Go: an `Option` is `null` or omitted as in Docker, and a `()` field is always `null`.
#![forbid(unsafe_code)]

pub mod attachment;
pub mod auth;
pub mod cluster;
pub mod config;
pub mod container;
pub mod display;
pub mod event;
pub mod exec;
pub mod history;
pub mod image;
pub mod network;
pub mod node;
pub mod progress;
pub mod response;
pub mod secret;
pub mod service;
pub mod spec;
pub mod system;
pub mod task;
pub mod time;
pub mod tls;
pub mod volume;

use std::collections::BTreeMap;

use prost_types::Duration;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use swarm_api::Meta;

use crate::time::rfc3339;

/// Empty JSON object. Docker encodes a set as a map with these values.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Empty {}

/// Converts keys to Docker's representation of a set.
pub fn key_set(keys: impl IntoIterator<Item = impl Into<String>>) -> BTreeMap<String, Empty> {
    keys.into_iter().map(|key| (key.into(), Empty {})).collect()
}

/// Returns `None` for an empty collection, because Go encodes a nil slice or map as `null`.
pub fn non_empty<C>(collection: C) -> Option<C>
where
    for<'c> &'c C: IntoIterator,
{
    let is_empty = (&collection).into_iter().next().is_none();
    (!is_empty).then_some(collection)
}

/// Returns whether Go's `omitempty` omits `value`.
fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Builder for a JSON object.
#[derive(Default)]
pub struct ObjectBuilder(Map<String, Value>);

impl ObjectBuilder {
    /// Sets a field unconditionally.
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.insert(key.to_owned(), value.into());
        self
    }

    /// Sets a field unless the value is empty (null, false, 0, "", [] or {}), like Go's `omitempty`.
    pub fn set_non_empty(self, key: &str, value: impl Into<Value>) -> Self {
        let value = value.into();
        match is_empty(&value) {
            true => self,
            false => self.set(key, value),
        }
    }

    /// Sets a field if the value is `Some`, even if it is empty. Corresponds to a pointer field in Docker's types.
    pub fn set_some(self, key: &str, value: Option<impl Into<Value>>) -> Self {
        match value {
            Some(value) => self.set(key, value),
            None => self,
        }
    }

    /// Returns the finished object.
    pub fn build(self) -> Value {
        Value::Object(self.0)
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(b) => !b,
        Value::Number(n) => n.as_f64() == Some(0.0),
        Value::String(s) => s.is_empty(),
        Value::Array(a) => a.is_empty(),
        Value::Object(o) => o.is_empty(),
    }
}

/// Creates a builder with the fields common to all objects: ID, version and timestamps.
fn object_header(id: &str, meta: Option<&Meta>) -> ObjectBuilder {
    ObjectBuilder::default()
        .set("ID", id)
        .set("Version", json!({"Index": meta.and_then(|m| m.version).map_or(0, |v| v.index)}))
        .set("CreatedAt", rfc3339(meta.and_then(|m| m.created_at.as_ref())))
        .set("UpdatedAt", rfc3339(meta.and_then(|m| m.updated_at.as_ref())))
}

/// Converts a string map to a JSON object.
fn map_to_json(values: &BTreeMap<String, String>) -> Value {
    values.iter().map(|(k, v)| (k.clone(), Value::from(v.as_str()))).collect::<Map<_, _>>().into()
}

/// Returns the `Templating` driver of a config or secret, or null if unset.
fn templating(driver: &str) -> Value {
    if driver.is_empty() { Value::Null } else { json!({ "Name": driver }) }
}

/// Encodes bytes as standard base64, matching Go's JSON encoding.
fn base64(data: &[u8]) -> String {
    use base64::Engine;
    base64::engine::general_purpose::STANDARD.encode(data)
}

/// Converts a duration to nanoseconds, or null if unset.
fn duration_nanos(duration: Option<&Duration>) -> Value {
    duration.map_or(Value::Null, |d| {
        Value::from(d.seconds.saturating_mul(1_000_000_000).saturating_add(i64::from(d.nanos)))
    })
}

/// Converts each element with `convert` and returns a JSON array.
fn to_json_array<T>(items: &[T], convert: impl Fn(&T) -> Value) -> Value {
    items.iter().map(convert).collect::<Vec<_>>().into()
}
