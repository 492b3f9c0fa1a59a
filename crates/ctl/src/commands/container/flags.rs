//! Flags for standalone containers and their conversion to create request fields. Values use Docker's syntax; the engine
//! parses most of them and rejects unsupported values.

pub mod limits;
pub mod network;
pub mod process;
pub mod security;
pub mod storage;

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use serde::Serialize;
use serde_json::{Value, json};

/// Sets the fields that are not null.
fn set_non_null<const N: usize>(object: &mut Value, fields: [(&str, Value); N]) {
    for (name, value) in fields {
        if !value.is_null() {
            object[name] = value;
        }
    }
}

/// Returns a JSON array, or null if `values` is empty.
fn array_or_null<T: Serialize>(values: &[T]) -> Value {
    if values.is_empty() { Value::Null } else { json!(values) }
}

/// Parses `KEY=VALUE` pairs into a JSON object, or null if `values` is empty.
fn parse_pairs(flag: &str, values: &[String]) -> Result<Value> {
    let mut map = BTreeMap::new();
    for value in values {
        let Some((key, value)) = value.split_once('=').filter(|(key, _)| !key.is_empty()) else {
            bail!("invalid {flag} \"{value}\": expected KEY=VALUE");
        };
        map.insert(key, value);
    }
    Ok(if map.is_empty() { Value::Null } else { json!(map) })
}
