//! The cluster's objects as the JSON of Docker's Engine API, for `swarmctl … inspect` and for Docker's own clients.
#![forbid(unsafe_code)]

pub mod attachment;
pub mod cluster;
pub mod config;
pub mod display;
pub mod history;
pub mod network;
pub mod node;
pub mod secret;
pub mod service;
pub mod spec;
pub mod task;
pub mod time;
pub mod tls;
pub mod volume;

use std::collections::BTreeMap;

use prost_types::Duration;
use serde_json::{Map, Value, json};
use swarm_api::Meta;

use crate::time::rfc3339;

/// A JSON object under construction.
#[derive(Default)]
pub struct ObjectBuilder(Map<String, Value>);

impl ObjectBuilder {
    /// Sets a field.
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.insert(key.to_owned(), value.into());
        self
    }

    /// Sets a field unless its value is empty: null, false, 0, "", [] or {}.
    pub fn opt(self, key: &str, value: impl Into<Value>) -> Self {
        let value = value.into();
        match is_empty(&value) {
            true => self,
            false => self.set(key, value),
        }
    }

    /// Sets a field if there is a value, be it empty: what Docker has a pointer for.
    pub fn some(self, key: &str, value: Option<impl Into<Value>>) -> Self {
        match value {
            Some(value) => self.set(key, value),
            None => self,
        }
    }

    /// The object.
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

/// What every object begins with.
fn object_header(id: &str, meta: Option<&Meta>) -> ObjectBuilder {
    ObjectBuilder::default()
        .set("ID", id)
        .set("Version", json!({"Index": meta.and_then(|m| m.version).map_or(0, |v| v.index)}))
        .set("CreatedAt", rfc3339(meta.and_then(|m| m.created_at.as_ref())))
        .set("UpdatedAt", rfc3339(meta.and_then(|m| m.updated_at.as_ref())))
}

/// A map of strings as an object.
fn map(values: &BTreeMap<String, String>) -> Value {
    values.iter().map(|(k, v)| (k.clone(), Value::from(v.as_str()))).collect::<Map<_, _>>().into()
}

/// What fills a config or secret in, or null.
fn templating(driver: &str) -> Value {
    if driver.is_empty() { Value::Null } else { json!({ "Name": driver }) }
}

/// Bytes as Go's JSON has them.
fn base64(data: &[u8]) -> String {
    use base64::Engine;
    base64::engine::general_purpose::STANDARD.encode(data)
}

/// Nanoseconds, or null.
fn nanos(duration: Option<&Duration>) -> Value {
    duration.map_or(Value::Null, |d| {
        Value::from(d.seconds.saturating_mul(1_000_000_000).saturating_add(i64::from(d.nanos)))
    })
}

/// Every element shaped by `shape`.
fn list<T>(items: &[T], convert: impl Fn(&T) -> Value) -> Value {
    items.iter().map(convert).collect::<Vec<_>>().into()
}
