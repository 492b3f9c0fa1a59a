//! JSON types of the Docker Engine API, shared by the server and its clients, and conversions of
//! cluster objects to them.
//!
//! Serialization follows Go: an `Option` is `null` or omitted as in Docker, and a `()` field is
//! always `null`.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/api/swagger.yaml>.
#![forbid(unsafe_code)]

pub mod attachment;
pub mod auth;
pub mod cluster;
pub mod config;
pub mod container;
pub mod display;
pub mod event;
pub mod exec;
pub mod header;
pub mod history;
pub mod image;
pub mod network;
pub mod node;
pub mod plugin;
pub mod progress;
pub mod response;
pub mod secret;
pub mod service;
pub mod spec;
pub mod submitted;
pub mod support;
pub mod system;
pub mod task;
pub mod time;
pub mod tls;
pub mod volume;
pub mod wire;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Empty JSON object. Docker encodes a set as a map with these values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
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
