//! Flags for standalone containers and their conversion to create request fields. Values use
//! Docker's syntax; the engine parses most of them and rejects unsupported values.

pub mod limits;
pub mod network;
pub mod process;
pub mod security;
pub mod storage;

use std::collections::BTreeMap;

use anyhow::{Result, bail};

/// Parses `KEY=VALUE` pairs.
fn parse_pairs(flag: &str, values: &[String]) -> Result<BTreeMap<String, String>> {
    let mut map = BTreeMap::new();
    for value in values {
        match value.split_once('=') {
            Some((key, value)) if !key.is_empty() => map.insert(key.to_owned(), value.to_owned()),
            _ => bail!("invalid {flag} \"{value}\": expected KEY=VALUE"),
        };
    }
    Ok(map)
}
