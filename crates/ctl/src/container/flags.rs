//! Flags for containers that are made by hand, and the fields of the engine's request that they become. Their values are
//! Docker's: the engine reads most of them, and refuses what it cannot do.

pub mod limits;
pub mod network;
pub mod process;
pub mod security;
pub mod storage;

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use serde::Serialize;
use serde_json::{Value, json};

/// Sets those fields that have a value.
fn set<const N: usize>(object: &mut Value, fields: [(&str, Value); N]) {
    for (name, value) in fields {
        if !value.is_null() {
            object[name] = value;
        }
    }
}

/// A list, or null if it is empty.
fn list<T: Serialize>(values: &[T]) -> Value {
    if values.is_empty() { Value::Null } else { json!(values) }
}

/// `KEY=VALUE`s as an object, or null if there are none.
fn pairs(flag: &str, values: &[String]) -> Result<Value> {
    let mut map = BTreeMap::new();
    for value in values {
        let Some((key, value)) = value.split_once('=').filter(|(key, _)| !key.is_empty()) else {
            bail!("invalid {flag} \"{value}\": want KEY=VALUE");
        };
        map.insert(key, value);
    }
    Ok(if map.is_empty() { Value::Null } else { json!(map) })
}
